#!/usr/bin/env bash
# Sets up a cluster on three hosts with larder cluster init and join, and checks it. It must run in new network, mount and PID
# namespaces, in an empty directory. $1 is "plain" or "package", and $2 the directory deploy.
set -euxo pipefail
mode=$1 deploy=$2 top=$PWD

mount -t tmpfs none /run
ip link add switch type bridge
ip link set switch up
ip address add 10.7.0.254/24 dev switch
for i in 1 2 3; do
  ip netns add "host$i"
  ip link add "port$i" type veth peer name eth0 netns "host$i"
  ip link set "port$i" master switch up
  ip -n "host$i" address add "10.7.0.$i/24" dev eth0
  ip -n "host$i" link set eth0 up
  ip -n "host$i" link set lo up
  mkdir -p "host$i/etc" "host$i/data"
done

# on runs a command on a host. With the package, each has its own /etc/larder and /var/lib/larder.
on() {
  local host=host$1
  shift
  if [ "$mode" = plain ]; then
    (cd "$host/data" && ip netns exec "$host" "$@")
  else
    ip netns exec "$host" sh -c "mount --bind $host/etc /etc/larder && mount --bind $host/data /var/lib/larder && exec \"\$@\"" sh "$@"
  fi
}

if [ "$mode" = package ]; then
  mount -t tmpfs none /etc
  mount -t tmpfs none /var/lib
  mkdir -p /etc/larder /var/lib/larder /run/systemd/system /run/bin
  cp "$(command -v larder)" /run/bin
  # It runs the unit's command as an ordinary user.
  cat >/run/bin/systemctl <<END
#!/bin/sh
[ "\$*" = "restart larder" ] || exit 1
if [ -e /var/lib/larder/pid ]; then kill \$(cat /var/lib/larder/pid); fi
while [ -e /var/lib/larder/pid ]; do sleep 0.1; done
cd / && exec setpriv --reuid 999 --regid 999 --clear-groups $(sed -n 's|^ExecStart=/usr|/run|p' "$deploy/larder.service") --supervised no --daemonize yes --pidfile pid --logfile larder.log
END
  chmod 755 /run/bin/systemctl
  PATH=/run/bin:$PATH
  for i in 1 2 3; do
    sed 's/^# bind .*/bind 127.0.0.1 -::1/' "$deploy/larder.conf" >"host$i/etc/larder.conf"
    chown -R 999:999 "host$i"
  done
fi

for i in 1 2 3; do
  if [ "$mode" = package ]; then
    on $i systemctl restart larder
  else
    on $i larder server --daemonize yes --pidfile pid --logfile larder.log --timeout 77
  fi
done
on 1 larder redis-cli SET earlier data
on 3 larder redis-cli SET stray data

on 1 larder cluster init --host 10.7.0.1 >init.txt
token=$(grep -o 'larder-join-[^ ]*' init.txt)
password=$(sed -n 's|.*redis://default:\(.*\)@10.7.0.1:6379|\1|p' init.txt)
[ "$(stat -c %a host1/*/larder-cluster.conf)" = 600 ]
on 2 larder cluster join "$token" --host 10.7.0.2

# A server with data is refused, and keeps running.
if on 3 larder cluster join "$token" --host 10.7.0.3 2>refused.txt; then exit 1; fi
grep 'has data' refused.txt
on 3 larder redis-cli GET stray | grep data
# So is one whose only data is a function, which the server itself finds when it starts.
on 3 larder redis-cli FLUSHALL
on 3 larder redis-cli FUNCTION LOAD $'#!lua name=kept\nredis.register_function("f", function() return 1 end)'
if on 3 larder cluster join "$token" --host 10.7.0.3 2>refused.txt; then exit 1; fi
grep 'a database of its own' refused.txt
on 3 larder redis-cli FUNCTION DELETE kept | grep OK
on 3 larder cluster join - --host 10.7.0.3 <<<"$token"

# Repeating the commands restarts nothing.
pids=$(cat host?/data/pid)
on 1 larder cluster init --host 10.7.0.1 | grep -F "$token"
on 2 larder cluster join "$token" --host 10.7.0.2
[ "$(cat host?/data/pid)" = "$pids" ]

on 1 larder cluster wait --voters 3 --settled --timeout 2m
for i in 1 2 3; do
  (larder redis-cli -h "10.7.0.$i" GET earlier 2>&1 || true) | grep NOAUTH
done
export REDISCLI_AUTH=$password
if [ "$mode" = plain ]; then larder redis-cli -h 10.7.0.1 CONFIG GET timeout | grep 77; fi
kill -9 "$(cat "$top/host1/data/pid")"
until larder redis-cli -h 10.7.0.2 SET later data | grep OK; do sleep 0.1; done
until larder redis-cli -h 10.7.0.3 GET earlier | grep data; do sleep 0.1; done

# A token for a replacement is available while the first node is down.
on 2 larder cluster init --timeout 30s | grep larder-join-

# The first node has lost its disk, and starts before its network. It must not serve an empty database.
[ "$mode" = plain ] || exit 0
find host1/data -mindepth 1 -maxdepth 1 ! -name '*.conf' -exec rm -r {} +
ip link set port1 down
on 1 larder server larder.conf &
until grep -s 'waits for its cluster to call' host1/data/larder.log; do sleep 0.1; done
ip link set port1 up
until larder redis-cli -h 10.7.0.1 GET later | grep data; do sleep 0.1; done
