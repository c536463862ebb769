<?php
// Uses php-memcached with its defaults. The arguments are the servers, and optionally a user and a password.

function check($actual, $expected) {
    if ($actual !== $expected) {
        throw new Exception('expected ' . json_encode($expected) . ', got ' . json_encode($actual));
    }
}

$client = new Memcached();
if ($argc > 2) {
    // SASL exists only in the binary protocol.
    $client->setOption(Memcached::OPT_BINARY_PROTOCOL, true);
    $client->setSaslAuthData($argv[2], $argv[3]);
}
$client->addServers(array_map(fn($server) => explode(':', $server), explode(',', $argv[1])));

// Only the flags tell these types apart, and say that the page is compressed.
$items = ['text' => '1', 'number' => 1, 'float' => 1.5, 'yes' => true, 'list' => [1], 'page' => str_repeat('x', 50000)];
check($client->setMulti($items, 600), true);
check($client->getMulti(array_keys($items), Memcached::GET_PRESERVE_ORDER), $items);
check([$client->add('text', 'x'), $client->replace('missing', 'x'), $client->touch('text', 900)], [false, false, true]);
$token = $client->get('list', null, Memcached::GET_EXTENDED)['cas'];
check([$client->cas($token, 'list', [2]), $client->cas($token, 'list', [3])], [true, false]);
check($client->getResultCode(), Memcached::RES_DATA_EXISTS);
check([$client->increment('number', 4), $client->get('number'), $client->decrement('number', 9)], [5, 5, 0]);
check([$client->set('page', random_bytes(2 << 20)), $client->getResultCode()], [false, Memcached::RES_E2BIG]);
check([$client->delete('list'), $client->get('list'), $client->getResultCode()], [true, false, Memcached::RES_NOTFOUND]);
check(array_map(fn($stats) => $stats['version'], $client->getStats()), $client->getVersion());
check([$client->flush(), $client->get('text')], [true, false]);
echo "done\n";
