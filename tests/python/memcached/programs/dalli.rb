# Uses Dalli with its defaults. The arguments are the servers, and optionally a user and a password.
require "dalli"

def check(actual, expected)
  raise "expected #{expected.inspect}, got #{actual.inspect}" unless actual == expected
end

Dalli.logger.level = Logger::WARN
servers, username, password = ARGV
client = Dalli::Client.new(servers.split(","), { username: username, password: password }.compact)

# The flags say that these are marshalled, and that the longer ones are compressed.
items = (0...100).to_h { |number| ["key:#{number}", { text: "x" * 100 * number }] }
client.multi { items.each { |key, value| client.set(key, value, 600) } }
# What Dalli returns for a refused write depends on its version, so reads check those.
client.add("key:1", 1)
client.replace("missing", 1)
check client.get_multi(*items.keys, "missing"), items
check client.fetch("list") { [1] }, [1]
_, old = client.get_cas("list")
client.cas("list") { |list| list + [2] }
client.set_cas("list", [], old)
check client.gat("list", 900), [1, 2]
check [client.incr("n", 1, 0, 5), client.decr("n", 9), client.incr("missing")], [5, 0, nil]
check [client.delete("list"), client.get("list")], [true, nil]
check client.stats.transform_values { |stats| stats["version"] }, client.version
client.flush
check client.get("key:1"), nil
puts "done"
