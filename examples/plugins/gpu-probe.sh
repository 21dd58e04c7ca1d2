#!/bin/sh
# A host probe plugin that counts GPUs, for requirements such as `probe.GPUS >= 1`. See `roost docs plugin-protocol`.
# Every request starts with {"id":NUMBER,"method":"NAME", so this one needs no JSON parser.
while IFS='":,' read -r _ _ _ id _ _ _ _ method _; do
  case $method in
    hello) result='{"protocol": 1, "name": "gpu-probe", "version": "1.0", "probe": true}' ;;
    probe) result="{\"values\": {\"GPUS\": \"$(find /dev -maxdepth 2 -name 'renderD*' | wc -l)\"}}" ;;
    *) echo "{\"id\": $id, \"error\": {\"message\": \"unknown method\"}}"; continue ;;
  esac
  echo "{\"id\": $id, \"result\": $result}"
done
