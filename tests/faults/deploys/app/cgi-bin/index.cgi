#!/bin/sh
case $MODE in 404 | 500) printf 'Status: %s Broken\r\n' "$MODE" ;; esac
printf 'Content-Type: text/plain\r\n\r\n%s' "$V"
