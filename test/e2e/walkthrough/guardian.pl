#!/usr/bin/perl
# The file guardian of a Debian host in a lab, in place of softdog. It runs on the host, because the keeper sees only that host's locks.
use strict;
use warnings;

my $FEED = '/var/lib/roost/run/guardian';

sub slurp {
    open(my $fh, '<', $_[0]) or return '';
    local $/;
    return <$fh> // '';
}

slurp('/proc/1/environ') =~ /container=roost-lab/ or die "this resets its host, so it runs only in a lab\n";
my ($kernel_boot) = slurp('/proc/sys/kernel/random/boot_id') =~ /(\S+)/;
my $boot = "$kernel_boot:" . (split ' ', slurp('/proc/1/stat'))[21];

my $held;
while (1) {
    select(undef, undef, undef, 0.05);
    open(my $feed, '<', $FEED) or next;
    # The new lock is taken before the old one is dropped.
    flock($feed, 1) and $held = $feed;
    my $text = slurp($FEED);
    my ($deadline_ms) = $text =~ /^\Q$boot\E (\d+)\s*$/ or next;
    my ($uptime_s) = split ' ', slurp('/proc/uptime');
    next if $uptime_s * 1000 < $deadline_ms || $text ne slurp($FEED);
    kill 'KILL', -1;
    exec 'reboot', '--force', '--no-sync';
}
