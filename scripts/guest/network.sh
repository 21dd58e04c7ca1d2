#!/bin/busybox sh
# The test guest on a network, beside process 1. Called again by udhcpc with an address.
bb=/bin/busybox
case $1 in
  bound | renew)
    $bb ifconfig $interface $ip netmask $subnet
    [ -n "$router" ] && $bb route add default gw $router
    for server in $dns; do echo "nameserver $server"; done > /etc/resolv.conf
    [ -n "$domain" ] && echo "search $domain" >> /etc/resolv.conf
    echo "ROOST-GUEST address ip=$ip router=$router" > /dev/console
    exit ;;
  ?*) exit ;;
esac

$bb ifconfig lo up
$bb ifconfig eth0 up
$bb udhcpc -i eth0 -s /network.sh -A 3 > /dev/null 2>&1

# The seed is a disk of its own, with the label cidata.
# What is written in the home folder stays, if there is a disk for it.
$bb mkdir -p /disk /root
[ -b /dev/vda1 ] && $bb mount -t ext3 /dev/vda1 /disk && $bb mount -o bind /disk/home /root
$bb mkdir -p /seed /root/.ssh /dev/pts /etc/dropbear
for disk in /dev/vd?; do
  $bb mount -t iso9660 -o ro $disk /seed 2> /dev/null && break
done
if [ -e /seed/meta-data ]; then
  hostname=$($bb sed -n 's/^local-hostname: *"*\([^"]*\).*/\1/p' /seed/meta-data)
  [ -n "$hostname" ] && $bb hostname "$hostname"
  $bb grep -o 'ssh-[a-z0-9]* [A-Za-z0-9+/=]*' /seed/vendor-data > /root/.ssh/authorized_keys
  $bb chmod -R go-rwx /root
  echo "ROOST-GUEST seed hostname=$hostname keys=$($bb grep -c . /root/.ssh/authorized_keys)" > /dev/console
fi
$bb mount -t devpts devpts /dev/pts
echo 'root::0:0:root:/root:/bin/sh' > /etc/passwd
echo /bin/sh > /etc/shells
[ -x /bin/dropbear ] || exit
# As cloud-init does it, so that `roost vm ssh` knows the right host key before the first login.
key=$(/bin/dropbearkey -t ed25519 -f /etc/dropbear/dropbear_ed25519_host_key 2> /dev/null | $bb grep '^ssh-')
printf 'Authorized keys from /root/.ssh/authorized_keys for user root\n-----BEGIN SSH HOST KEY KEYS-----\n%s\n-----END SSH HOST KEY KEYS-----\n' "$key" > /dev/console
/bin/dropbear -R -s 2> /dev/console
