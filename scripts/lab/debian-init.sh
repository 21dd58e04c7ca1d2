#!/bin/sh
# Becomes systemd as process 1 of a host of its own: a copy-on-write Debian in namespaces.
#   debian-init.sh ROOT FOLDER NAME CGROUP
# Called in the host's network namespace. What the host writes is in FOLDER/upper, and stays there when its power is cut.
set -e
root=$1 folder=$2 name=$3 cgroup=$4

if [ -n "$cgroup" ]; then
  # A cgroup namespace begins where its first process is.
  mkdir -p "$cgroup"
  echo $$ >"$cgroup/cgroup.procs"
  exec unshare --mount --uts --ipc --pid --cgroup --fork --propagation private sh "$0" "$root" "$folder" "$name" ""
fi

mkdir -p "$folder/upper" "$folder/work" "$folder/root" "$folder/../shared"
mount -t overlay overlay -o "lowerdir=$root,upperdir=$folder/upper,workdir=$folder/work" "$folder/root"
mkdir -p "$folder/root/srv/shared"
mount --bind "$folder/../shared" "$folder/root/srv/shared"
cd "$folder/root"
mount -t proc proc proc
mount -t sysfs sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev
mkdir dev/pts dev/shm dev/net
mount -t devpts -o newinstance,ptmxmode=0666,mode=620,gid=5 devpts dev/pts
mount -t tmpfs tmpfs dev/shm
# No watchdog and no KVM: what would reset this machine is out of the host's reach, and its guests are emulated.
for device in "null 1 3" "zero 1 5" "full 1 7" "random 1 8" "urandom 1 9" "tty 5 0" "net/tun 10 200"; do
  set -- $device
  mknod -m 666 "dev/$1" c "$2" "$3"
done
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
for at in 0:stdin 1:stdout 2:stderr; do ln -s "/proc/self/fd/${at%:*}" "dev/${at#*:}"; done
if [ -e proc/sysrq-trigger ]; then mount --bind dev/null proc/sysrq-trigger; fi
# The network namespace outlives a boot; a real host's settings do not.
echo 0 >proc/sys/net/ipv4/ip_forward
echo "$name" >etc/hostname
echo "$name" >proc/sys/kernel/hostname
[ -s etc/machine-id ] || tr -d - <proc/sys/kernel/random/uuid >etc/machine-id
mkdir -p old
pivot_root . old
umount -l old
exec env -i container=roost-lab PATH=/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd </dev/null >/dev/null 2>&1
