# Kills an exclusive attempt when its lease ends, even if the worker is frozen or gone. It writes
# nothing after `ready`, so nothing can block it. perl-base is enough.
#
# Arguments: the deadline; a NAME=VALUE that only the attempt's processes have in their environment;
# then `program` and the supervisor's PID.STARTTIME, or `container`, its id and the engine's socket.
# Times are seconds of /proc/uptime, so a renewal that was delayed cannot prolong the lease.
#
# Descriptor 3 is a file in which each renewal stores its deadline twice (shared/lease.ts).
# A command is a line: `kill`, or `bye` if the attempt has ended.
# The exit code is 0 once nothing of the attempt runs.
use strict;
use IO::Socket::UNIX;

my ($deadline, $marker, $kind, $target, $socket) = @ARGV;
open my $renewals, '<&=', 3;
my $must_kill = 0;
$0 = "quorate-watchdog $target";
$SIG{PIPE} = 'IGNORE';
$SIG{$_} = sub { $must_kill = 1 } for 'TERM', 'INT', 'HUP';

sub slurp {
  open my $file, '<', $_[0] or return '';
  local $/;
  return <$file> // '';
}

# If the time cannot be read, it counts as infinite, so that the lease is over.
sub now { return slurp('/proc/uptime') =~ /^([\d.]+)/ ? $1 : 9**9**9 }

# The parent and start time of each live process (proc_pid_stat(5)). The main thread of a process
# can be a zombie while other threads run.
sub processes {
  opendir my $proc, '/proc' or return {};
  my %found;
  for my $pid (grep { /^\d+$/ } readdir $proc) {
    my ($rest) = slurp("/proc/$pid/stat") =~ /.*\) (.*)/s or next;
    my @fields = split ' ', $rest;
    $found{$pid} = [@fields[1, 19]] if $fields[0] !~ /[ZX]/ || $fields[17] > 1;
  }
  return \%found;
}

# Kills the processes for which `is_root` holds, and their descendants. Returns how many there were.
# All are stopped first, so that none can start another or react to the death of one.
sub kill_trees {
  my ($is_root) = @_;
  my %stopped;
  for (1 .. 50) {
    my $all = processes();
    my %children;
    push @{$children{$all->{$_}[0]}}, $_ for keys %$all;
    my @found = grep { $is_root->($_, $all->{$_}[1]) } keys %$all;
    for (my $index = 0; $index < @found; $index++) { push @found, @{delete $children{$found[$index]} || []} }
    my @new = grep { !$stopped{$_}++ } @found or last;
    kill 'STOP', @new;
  }
  kill 'KILL', keys %stopped;
  return scalar keys %stopped;
}

# Finds processes whose supervisor was killed, or whose engine does not respond.
sub kill_marked {
  return kill_trees(sub { index("\0" . slurp("/proc/$_[0]/environ"), "\0$marker\0") >= 0 });
}

sub request {
  my ($method, $path) = @_;
  my $response = eval {
    local $SIG{ALRM} = sub { die };
    alarm 2;
    my $engine = IO::Socket::UNIX->new(Peer => $socket) or die;
    print $engine "$method /containers/$target$path HTTP/1.0\r\nHost: engine\r\nContent-Length: 0\r\n\r\n";
    local $/;
    <$engine>;
  };
  alarm 0;
  return $response // '';
}

# These two return whether the attempt is gone, and cannot be started by a late call of the worker.
sub kill_program {
  return kill_trees(sub { "$_[0].$_[1]" eq $target }) + kill_marked() == 0;
}

sub kill_container {
  kill_marked();
  request('POST', '/kill');
  my $details = request('GET', '/json');
  my ($status) = $details =~ /"State":\{[^{}]*?"Status":"(\w+)"/;
  return 1 if $details =~ m{^HTTP/\S+ 404} || $status =~ /^(exited|stopped|dead)$/;
  request('DELETE', '?force=1&v=1') if $status =~ /^(created|configured|initialized)$/;
  return 0;
}

# The seconds until the attempt must be killed. A renewal counts only if its two copies agree.
sub remaining {
  my $now = now();
  sysseek $renewals, 0, 0;
  sysread $renewals, my $text, 64;
  $deadline = $1 if $text =~ /^([\d.]+)\n\1\n/ && $1 > $deadline;
  return $must_kill ? 0 : $deadline - $now;
}

# Wait for the deadline or a command. $orphaned means that the worker has died.
my ($commands, $orphaned) = ('', 0);
syswrite STDOUT, "ready\n" if remaining() > 0;
for (;;) {
  my $remaining = remaining();
  my $read_set = '';
  vec($read_set, 0, 1) = 1 unless $orphaned;
  # The timeout of select does not count the time for which the machine is suspended.
  if (select($read_set, undef, undef, $remaining < 0 ? 0 : $remaining < 0.1 ? $remaining : 0.1) <= 0) {
    last if $remaining <= 0;
    next;
  }
  my $length = sysread STDIN, $commands, 4096, length $commands;
  $orphaned = 1 if defined $length && !$length;
  while ($commands =~ s/^(.*)\n//) {
    exit if $1 eq 'bye';
    $must_kill = 1;
  }
}

# Keep killing until the attempt is gone: quickly at first, and then once a second for an hour.
for my $round (1 .. 3600) {
  exit if $kind eq 'program' ? kill_program() : kill_container();
  select undef, undef, undef, $round < 20 ? 0.02 : 1;
}
exit 1;
