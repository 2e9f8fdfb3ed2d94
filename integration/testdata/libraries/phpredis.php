<?php
// Runs the steps of TestClientLibraries with phpredis. Its cluster client has no pipelines.
[, $topology, $pipeline] = $argv;
$nodes = array_slice($argv, 3);
$keys = array_map(fn($i) => "key $i", range(0, 299));

function connect(string $topology, array $nodes)
{
    if ($topology === "cluster") {
        return new RedisCluster(null, $nodes);
    }
    [$host, $port] = explode(":", $nodes[0]);
    if ($topology === "sentinel") {
        [$host, $port] = (new RedisSentinel($host, (int) $port))->getMasterAddrByName("mymaster");
    }
    $client = new Redis();
    $client->connect($host, (int) $port);
    return $client;
}

$client = connect($topology, $nodes);
$masters = $topology === "cluster" ? $client->_masters() : [null];
$at = fn($master) => $master === null ? [] : [$master];

$found = $size = 0;
foreach ($masters as $master) {
    $cursor = null;
    do {
        $page = $master === null ? $client->scan($cursor) : $client->scan($cursor, $master);
        $found += count($page ?: []);
    } while ($cursor > 0);
    $size += $client->dbSize(...$at($master));
}
echo "scan $found\ndbsize $size\n";

if ($topology === "cluster") {
    echo "pipeline $pipeline\n";
} else {
    $batch = $client->pipeline();
    for ($i = 0; $i < $pipeline; $i++) {
        $batch->get($keys[$i % count($keys)]);
    }
    echo "pipeline ", count(array_keys($batch->exec(), "v")), "\n";
}

$replicas = connect($topology, $nodes);
if ($topology === "cluster") {
    $replicas->setOption(RedisCluster::OPT_SLAVE_FAILOVER, RedisCluster::FAILOVER_DISTRIBUTE);
}
do {
    $found = count(array_filter($keys, fn($key) => $replicas->get($key) === "v"));
} while ($found < count($keys));
echo "replicas $found\nsubscribed\n";

$listener = connect($topology, $nodes);
try {
    $listener->subscribe(["news"], function ($from, $channel, $text) {
        echo "message $text\n";
        $from->close(); // there is no other way out of subscribe
    });
} catch (RedisException | RedisClusterException $closed) {
}

$size = 0;
foreach ($masters as $master) {
    $client->flushAll(...$at($master));
}
foreach ($masters as $master) {
    $size += $client->dbSize(...$at($master));
}
echo "flushall $size\n";
