#!/bin/sh
# Written by mlops-infra. Writes the metrics of the cards to the file $1, for node-exporter, every 15 s.
fields=index,utilization.gpu,memory.used,memory.total,temperature.gpu,power.draw,uuid
allocations=/var/lib/kubelet/device-plugins/kubelet_internal_checkpoint
while :; do
  up=1
  cards=$(timeout 10 nvidia-smi --query-gpu=$fields --format=csv,noheader,nounits 2>/dev/null) || up=0
  {
    echo "gpu_driver_up $up"
    # A card that lacks a sensor has "[N/A]" there.
    printf '%s\n' "$cards" | awk -F ', ' -v allocations="$allocations" '
      function put(name, value, scale) { if (value ~ /^[0-9.]+$/) printf "gpu_%s{gpu=\"%d\"} %.12g\n", name, $1, value * scale }
      NF == 7 && $1 ~ /^[0-9]+$/ {
        count++; number[$7] = $1
        put("utilization_ratio", $2, 0.01); put("memory_used_bytes", $3, 1048576); put("memory_total_bytes", $4, 1048576)
        put("temperature_celsius", $5, 1); put("power_watts", $6, 1)
      }
      END {
        print "gpu_cards", count + 0
        # The strings of this JSON file: the UID of each pod, and then its GPUs. A time slice is UUID::NUMBER.
        RS = "\""
        while ((getline word <allocations) > 0 && word != "RegisteredDevices") {
          if (word == "PodUID") { getline word <allocations; getline pod <allocations }
          sub(/::.*/, "", word)
          if (word in number && !seen[word, pod]++) printf "gpu_allocation_info{gpu=\"%d\",uid=\"%s\"} 1\n", number[word], pod
        }
      }'
    journalctl -q -b -t kernel -o cat -g 'NVRM: Xid' | sed -En 's/.*NVRM: Xid \((PCI:)?([0-9a-fA-F:.]+)[^)]*\): ([0-9]+).*/\2 \3/p' |
      sort | uniq -c | awk '{ printf "gpu_xid_total{pci=\"%s\",xid=\"%s\"} %d\n", $2, $3, $1 }'
  } >"$1.new" && mv "$1.new" "$1"
  sleep 15
done
