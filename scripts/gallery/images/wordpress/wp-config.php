<?php
foreach (['HOST', 'NAME', 'USER', 'PASSWORD'] as $key) {
    $file = getenv("WORDPRESS_DB_{$key}_FILE");
    define("DB_$key", $file ? rtrim(file_get_contents($file), "\n") : getenv("WORDPRESS_DB_$key"));
}
define('DB_CHARSET', 'utf8mb4');
$table_prefix = 'wp_';
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') {
    $_SERVER['HTTPS'] = 'on';
}
eval(getenv('WORDPRESS_CONFIG_EXTRA') ?: '');
defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');
require_once ABSPATH . 'wp-settings.php';
