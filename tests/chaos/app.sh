#!/bin/sh
# The CGI program of every service. A successful response ends with the line `ok SERVICE VERSION`.
printf 'Content-Type: text/plain\r\n\r\n'
exec 2>&1
# The semicolon distinguishes a complete record from one that a full disk cut short.
append() { printf '\n%s;' "${QUERY_STRING#write=}" >>"$1/log" && sync "$1/log" "$1"; }
case $SERVICE:$QUERY_STRING in
# This store has two volumes, and a record counts only if it is in both.
named:write=*) append /wal && append /data ;;
named:read) [ ! -e /data/log ] || awk -F';' 'FILENAME == "/wal/log" { wal[$1]; next } $1 in wal' /wal/log /data/log ;;
*:write=*) append /data ;;
*:read) [ ! -e /data/log ] || cat /data/log ;;
*)
    case $SERVICE in
    web) read -r _ </conf/setting ;;
    edge) wget -q -O - http://web/cgi-bin/app | grep '^ok web ' ;;
    esac
    ;;
esac && printf '\nok %s %s\n' "$SERVICE" "$VERSION"
