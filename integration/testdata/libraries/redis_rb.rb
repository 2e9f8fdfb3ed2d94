# Runs the steps of TestClientLibraries with redis-rb.
require "redis"

$stdout.sync = true
topology, pipeline, *nodes = ARGV
keys = Array.new(300) { |i| "key #{i}" }

connect = lambda do |replica|
  case topology
  when "cluster"
    Redis.new(cluster: nodes.map { |node| "redis://#{node}" }, replica: replica)
  when "sentinel"
    sentinels = nodes.map { |node| node.split(":") }.map { |host, port| { host: host, port: port.to_i } }
    Redis.new(url: "redis://mymaster", sentinels: sentinels, role: replica ? :slave : :master)
  else
    Redis.new(url: "redis://#{nodes.first}")
  end
end

client = connect.call(false)
puts "scan #{client.scan_each(count: 50).to_a.size}"
puts "dbsize #{client.dbsize}"

replies = client.pipelined do |batch| # in a cluster, all keys must be in one slot
  pipeline.to_i.times { |i| batch.get(topology == "cluster" ? keys.first : keys[i % keys.size]) }
end
puts "pipeline #{replies.count("v")}"

replicas, found = connect.call(true), 0
found = keys.count { |key| replicas.get(key) == "v" } until found == keys.size
puts "replicas #{found}"

puts "subscribed"
listener, received = connect.call(false), false
listener.subscribe("news") do |on|
  on.message do |_, text|
    next if received # the test publishes repeatedly, so more may be in flight
    received = true
    puts "message #{text}"
    listener.unsubscribe
  end
end

client.flushall
puts "flushall #{client.dbsize}"
