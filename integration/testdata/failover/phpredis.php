<?php
// Drives phpredis for TestDocumentedClientsThroughFailovers, with the protocol of ../ioredis.js. The test inserts the manual's code.

// MANUAL

function countFields($client, string $key): string
{
    [$count, $cursor] = [0, null];
    do {
        $count += count($client->hScan($key, $cursor) ?: []);
    } while ($cursor > 0);
    return (string) $count;
}

$client = null;
while ($line = fgets(STDIN)) {
    $words = json_decode($line);
    try {
        $client ??= connect();
        $value = match ($words[0]) {
            "SET" => $client->set($words[1], $words[2]) ? "OK" : false,
            "GET" => $client->get($words[1]),
            "HSCAN" => countFields($client, $words[1]),
        };
        $answer = $value === false ? ["error" => $client->getLastError() ?? "ERR no value"] : ["value" => $value];
    } catch (RedisException | RedisClusterException $e) {
        [$client, $answer] = [null, ["error" => $e->getMessage()]]; // like the next request of a web application
    }
    echo json_encode($answer), "\n";
}
