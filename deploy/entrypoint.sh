#!/bin/sh
# Entry point of the container image. It takes the arguments of larder or redis-server, or a shell command.
# Without arguments, the metrics port is enabled. With arguments it needs --metrics-port, because a redis_exporter in the same pod also uses 9121.
if [ $# = 0 ]; then
  export LARDER_CONF_METRICS_PORT="${LARDER_CONF_METRICS_PORT-9121}"
  set -- server
fi
case "$1" in
sh | /bin/sh)
  # The shell execs the last command of a script, so that it receives signals, unless the script ends in a newline, as YAML blocks do. Strip it.
  if [ "$2" = -c ] && [ $# -ge 3 ]; then
    shell=$1 text=$(printf '%s' "$3")
    shift 3
    set -- "$shell" -c "$text" "$@"
  fi
  exec "$@"
  ;;
*) exec /larder "$@" ;;
esac
