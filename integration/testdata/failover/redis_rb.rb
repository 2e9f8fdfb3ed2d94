# Drives redis-rb for TestDocumentedClientsThroughFailovers, with the protocol of ../ioredis.js. The test inserts the manual's code.
require "json"
require "redis"

# MANUAL

$stdout.sync = true
$stdin.each_line do |line|
  name, *args = JSON.parse(line)
  value = name == "HSCAN" ? client.hscan_each(*args).count.to_s : client.public_send(name.downcase, *args)
  puts JSON.generate(value: value)
rescue Redis::BaseError => e
  puts JSON.generate(error: e.message)
end
