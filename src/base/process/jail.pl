# Builds a jail and runs a program in it (jail.ts). The arguments are KIND:VALUE entries, `--`, and the arguments of setpriv(1).
# With `share:DIRECTORY --`, it instead adds a directory to the jail of this mount namespace (share-with-jail.ts).
#
# Only system calls can mount exactly the file that was checked, and neither Node nor mount(8) offers them. Every Debian system has Perl, and
# these calls have the same numbers on all architectures (Linux 5.14 or later). The jail's root covers /sys, which exists on every host.
my ($ROOT, $CWD, $EMPTY) = ("/sys", -100, "");
my (%wants, @trees);
my %CALLS = (open_tree => 428, move_mount => 429, fsopen => 430, fsconfig => 431, fsmount => 432, close_range => 436, openat2 => 437, mount_setattr => 442);
my ($READ_ONLY, $UNTRUSTED) = (0x1, 0x20000e); # MOUNT_ATTR_RDONLY; _NOSUID, _NODEV, _NOEXEC and _NOSYMFOLLOW
my %ATTRIBUTES = (trustedReadOnly => $READ_ONLY, trusted => 0, sockets => 0, read => $UNTRUSTED | $READ_ONLY, write => $UNTRUSTED);
sub fail { print STDERR "jail: $_[0]\n"; exit 125 }
sub call {
  my ($subject, $name, @args) = @_;
  my $result = syscall($CALLS{$name}, @args);
  $result >= 0 or fail($! == 40 ? "$subject is reached through a symbolic link, which roost does not follow" : "$subject: $name: $!");
  $result;
}
sub detach {
  my ($kind, $path) = @_;
  my $is_untrusted = $ATTRIBUTES{$kind} & $UNTRUSTED;
  mkdir($path, 0700) if not $is_untrusted and $path =~ s{(.)/$}{$1};
  return unless $is_untrusted or -e $path;
  my $no_follow = $kind eq "sockets" ? $wants{no_follow} : 0;
  my $how = pack("QQQ", 0x280000 | $no_follow, 0, $is_untrusted ? 0x4 : 0); # O_PATH and O_CLOEXEC; RESOLVE_NO_SYMLINKS
  my $file = call($path, openat2 => $CWD, $path, $how, length $how);
  my $is_directory = -d "/proc/self/fd/$file";
  fail("$path is not a socket") if $kind eq "sockets" and not -S _;
  fail("$path is not a regular file") if $is_untrusted and not ($is_directory or -f _);
  my $flags = 0x1000 | ($is_untrusted ? 0 : 0x8000); # AT_EMPTY_PATH and AT_RECURSIVE
  my $tree = call($path, open_tree => $file, $EMPTY, $flags | 0x80001); # OPEN_TREE_CLONE and _CLOEXEC
  my $attributes = pack("QQQQ", $ATTRIBUTES{$kind}, 0, 0, 0);
  call($path, mount_setattr => $tree, $EMPTY, $flags, $attributes, length $attributes);
  [$tree, $path, $is_directory, $is_untrusted];
}
sub attach {
  my ($tree, $path, $is_directory, $is_untrusted) = @_;
  while (not $is_untrusted and defined(my $target = readlink("$ROOT$path"))) { # a link in a directory that is shared already
    $path = $target =~ m{^/} ? $target : $path =~ s{[^/]*$}{$target}r;
  }
  mkdir($ROOT . substr($path, 0, pos $path)) while $path =~ m{/}g;
  -e "$ROOT$path" or ($is_directory ? mkdir("$ROOT$path") : open(my $empty, ">", "$ROOT$path")) or fail("$path: $!");
  call($path, move_mount => $tree, $EMPTY, $CWD, "$ROOT$path", 0x4); # MOVE_MOUNT_F_EMPTY_PATH
}
sub mount_new {
  my ($type, $path, %options) = @_;
  my $context = call($path, fsopen => $type, 1);
  for my $key (keys %options) { call($path, fsconfig => $context, 1, "$key", "$options{$key}", 0) } # FSCONFIG_SET_STRING
  call($path, fsconfig => $context, 6, 0, 0, 0); # FSCONFIG_CMD_CREATE
  attach(call($path, fsmount => $context, 1, 0), $path, 1);
}
sub create { my $file; open($file, ">", "$ROOT$_[0]") and print $file $_[1] or fail("$_[0]: $!") }
sub is_mapped { open(my $map, "<", "/proc/self/uid_map") or return 1; grep { my ($first, undef, $count) = split; $first <= $_[0] and $_[0] < $first + $count } <$map> }
sub inode { join(":", (stat shift)[0, 1]) }

while ((my $entry = shift) ne "--") {
  my ($kind, $value) = split(/:/, $entry, 2);
  exists $ATTRIBUTES{$kind} ? push(@trees, detach($kind, $value)) : ($wants{$kind} = $value);
}
if (my $directory = $wants{share}) {
  inode("$ROOT$directory") eq inode($directory) or attach(@{ detach(write => $directory) });
  exit;
}
my $uid = !$wants{user} ? 0 : is_mapped($wants{first_uid} + $$) ? $wants{first_uid} + $$ : 65534;
my $umask = umask 022;
if ($wants{pivot}) { # a copy of the host's mounts would keep a file system busy after the host has unmounted it
  my ($pivot_root, $umount, $here) = (split(/,/, $wants{pivot}), ".");
  mount_new(tmpfs => "");
  mkdir("$ROOT$ROOT") and chdir($ROOT) or fail("$ROOT: $!");
  syscall($umount + 0, $here, 0x2) if syscall($pivot_root + 0, $here, $here) == 0; # MNT_DETACH; an initramfs cannot be replaced
  chdir("/");
}
mount_new(tmpfs => "", mode => "755", size => "256m");
mkdir("$ROOT/$_") for qw(dev etc proc run tmp);
chmod(01777, "$ROOT/tmp");
my $own = $uid ? join(":", "roost-jail", "x", $uid, $uid, "", $ENV{HOME} // "/tmp", "/bin/sh\n") : ""; # ssh looks up its home here
create("/etc/passwd", "root:x:0:0::/tmp:\nnobody:x:65534:65534::/tmp:\n$own");
if ($uid) { # root could leave through /proc/PID/root
  mount_new(proc => "/run/proc", subset => "pid", hidepid => "invisible");
  symlink("/run/proc/self", "$ROOT/proc/self");
  symlink("self/net", "$ROOT/proc/net");
  symlink("/proc/self/fd", "$ROOT/dev/fd");
  symlink("fd/$_", "$ROOT/dev/" . qw(stdin stdout stderr)[$_]) for 0 .. 2;
}
if ($wants{terminals}) {
  mount_new(devpts => "/dev/pts", ptmxmode => "666");
  symlink("pts/ptmx", "$ROOT/dev/ptmx");
}
attach(@$_) for @trees;
umask $umask;
chroot($ROOT) and chdir($wants{cwd}) or fail("$wants{cwd}: $!");
# Landlock keeps tracing within the jail, and since Linux 6.12 signals and abstract sockets. Before that, a ruleset must handle some file access,
# so this one allows LANDLOCK_ACCESS_FS_REFER (Linux 5.19) everywhere.
sub create_ruleset { my $attributes = pack("QQQ", @_); syscall(444, $attributes, length $attributes, 0) }
my $refer = $wants{tracing} ? 1 << 13 : 0;
my $rules = create_ruleset($refer, 0, $wants{scope} ? 0x3 : 0);
$rules = create_ruleset($refer, 0, 0) if $rules < 0;
if ($rules >= 0) {
  open(my $top, "<", "/") or fail("/: $!");
  my $everywhere = pack("Ql", $refer, fileno $top);
  (!$refer or syscall(445, $rules, 1, $everywhere, 0) == 0) and syscall(446, $rules, 0) == 0 or fail("Landlock: $!");
}
# LevelDB opens its files without O_CLOEXEC, so the program could otherwise write to the state and the Raft log.
call("inherited files", close_range => 3, 0xffffffff, 0x4); # CLOSE_RANGE_CLOEXEC
$ENV{PATH} = $wants{path};
exec("setpriv", $uid ? ("--reuid=$uid", "--regid=$uid") : (), @ARGV) or fail("setpriv: $!");
