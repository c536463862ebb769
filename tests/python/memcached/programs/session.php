<?php
// Handles one request with PHP's session handler, and prints the number of visits. The argument lists the servers.

session_id('visitor');
session_start(['save_handler' => 'memcached', 'save_path' => $argv[1]]) or exit(1);
$visits = $_SESSION['visits'] = ($_SESSION['visits'] ?? 0) + 1;
session_write_close() or exit(1);
echo $visits;
