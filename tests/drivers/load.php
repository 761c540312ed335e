<?php
// Usage: load.php DRIVER URL MARK ASK. Like load.py, with PDO. With MySQL's protocol, it asks for compression.

declare(strict_types=1);

const PAUSE_US = 20_000;

[, $driver, $url, $mark, $ask] = $argv;
$at = parse_url($url);
$isPostgres = str_starts_with($at['scheme'], 'postgres');
$source = ($isPostgres ? 'pgsql' : 'mysql') . ":host={$at['host']};port={$at['port']};dbname=app";
parse_str($at['query'], $query);
$options = $isPostgres ? [] : [
    PDO::MYSQL_ATTR_COMPRESS => true,
    PDO::MYSQL_ATTR_SSL_CA => $query['ssl_ca'],
    PDO::ATTR_EMULATE_PREPARES => false,
];
$database = new PDO($source, $at['user'], rawurldecode($at['pass']), $options);
$database->exec(str_replace('INDEX', '0', $mark));
$insert = $database->prepare('insert into moves (driver, number) values (?, ?)');
$find = $database->prepare('select number from moves where id = ?');
for ($number = 0; ; $number++) {
    $answer = $database->query($ask)->fetchAll(PDO::FETCH_COLUMN)[0];
    $insert->execute([$driver, $number]);
    // A switchover may come between the insert and the question for its key.
    usleep(PAUSE_US);
    $find->execute([$database->lastInsertId()]);
    if ($find->fetchAll(PDO::FETCH_COLUMN) != [$number]) {
        throw new RuntimeException("lastInsertId is wrong for the row $number");
    }
    echo "$answer\n";
}
