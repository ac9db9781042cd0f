#!/bin/sh
# The CGI program of every service. A successful response ends with the line `ok SERVICE VERSION`.
printf 'Content-Type: text/plain\r\n\r\n'
exec 2>&1
case $QUERY_STRING in
# The semicolon distinguishes a complete record from one that a full disk cut short.
write=*) printf '\n%s;' "${QUERY_STRING#write=}" >>/data/log && sync /data/log /data ;;
read) [ ! -e /data/log ] || cat /data/log ;;
*)
    case $SERVICE in
    web) read -r _ </conf/setting ;;
    edge) wget -q -O - http://web/cgi-bin/app | grep '^ok web ' ;;
    esac
    ;;
esac && printf '\nok %s %s\n' "$SERVICE" "$VERSION"
