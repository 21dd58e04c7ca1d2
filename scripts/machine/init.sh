#!/bin/busybox sh
# First process of an emulated machine. It does what comes on the serial console, line by line.
/bin/busybox --install -s /bin
export PATH=/bin:/sbin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
for folder in /run /tmp; do mount -t tmpfs tmpfs $folder; done
for module in $(cat /lib/modules/order); do insmod /lib/modules/$module; done
if [ -e /etc/rc ]; then . /etc/rc; fi
exec </dev/ttyS0 >/dev/ttyS0 2>&1
stty -echo
echo machine is up
while read -r line; do eval "$line" </dev/null; done
