<?php
// Uses Symfony's tag-aware cache on the server at the given port, and prints what happened as JSON.

require 'Symfony/Component/Cache/autoload.php';

use Symfony\Component\Cache\Adapter\RedisTagAwareAdapter;

$cache = new RedisTagAwareAdapter(RedisTagAwareAdapter::createConnection("redis://127.0.0.1:$argv[1]"), 'shop');
$keys = array_map(fn ($number) => "item$number", range(0, 99));
$hits = fn () => count(array_filter($keys, fn ($key) => $cache->getItem($key)->isHit()));

foreach ($keys as $number => $key) {
    $cache->save($cache->getItem($key)->set($number)->tag($number % 4 ? 'kept' : 'dropped'));
}
$counts = ['saved' => $hits()];
$cache->invalidateTags(['dropped']);
$counts['after invalidation'] = $hits();
$cache->deleteItem('item1');
$counts['after deletion'] = $hits();
$cache->clear();
$counts['after clearing'] = $hits();
echo json_encode($counts);
