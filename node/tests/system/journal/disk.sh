#!/usr/bin/env bash
# `disk.sh FOLDER` moves the folder to a small file system of its own. It then reads `freeze`, `unfreeze`, `ro` and `rw`, and prints
# a line after each step. At the end of its input it thaws and unmounts, so that a killed test leaves no process blocked.
set -euo pipefail
folder=$1

mkfs.ext4 -q -m 0 -d "$folder" "$folder.img" 32M >&2
mount -o loop "$folder.img" "$folder"
trap 'fsfreeze --unfreeze "$folder" 2>/dev/null || true; umount --lazy "$folder"' EXIT
chmod 700 "$folder"
echo ok
while read -r step; do
  # On a plain folder, these would affect the file system of the host.
  mountpoint -q "$folder"
  case $step in
    ro | rw) mount -o "remount,$step" "$folder" ;;
    *) fsfreeze "--$step" "$folder" ;;
  esac
  echo ok
done
