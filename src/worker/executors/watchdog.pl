# An exclusive attempt may run only until its lease ends, because the task may then start on another
# node. This watchdog kills the attempt at that deadline, even if the worker is frozen or gone. It
# prints `ready` and nothing else, so a full pipe cannot block it. perl-base is enough to run it.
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

my $INFINITY = 9**9**9;
my $POLL_SECONDS = 0.1;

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

sub now { return slurp('/proc/uptime') =~ /^([\d.]+)/ ? $1 : $INFINITY }

# The parent and start time of each live process (proc_pid_stat(5)). The main thread of a process
# can be a zombie while other threads run.
sub processes {
  opendir my $proc, '/proc' or return {};
  my %found;
  for my $pid (grep { /^\d+$/ } readdir $proc) {
    my ($rest) = slurp("/proc/$pid/stat") =~ /.*\) (.*)/s or next;
    my ($state, $parent, $threads, $started_at) = (split ' ', $rest)[0, 1, 17, 19];
    my $is_alive = $state !~ /[ZX]/ || $threads > 1;
    $found{$pid} = { parent => $parent, started_at => $started_at } if $is_alive;
  }
  return \%found;
}

# Kills the processes for which `is_root` holds, and their descendants. Returns how many there were.
# `is_root` gets a pid and a start time. All the processes are first frozen with SIGSTOP, so that no
# process can start a child or react to the death of another process.
sub kill_trees {
  my ($is_root) = @_;
  my %stopped;
  for (1 .. 50) {
    my $all = processes();
    my %children;
    push @{$children{$all->{$_}{parent}}}, $_ for keys %$all;

    my @found = grep { $is_root->($_, $all->{$_}{started_at}) } keys %$all;
    for (my $index = 0; $index < @found; $index++) {
      my $children = delete $children{$found[$index]};
      push @found, @$children if $children;
    }

    my @new = grep { !$stopped{$_}++ } @found;
    last unless @new;
    kill 'STOP', @new;
  }
  kill 'KILL', keys %stopped;
  return scalar keys %stopped;
}

# Kills the processes that have the marker in their environment. This works even if their supervisor
# was killed, or if the container engine does not respond.
sub kill_marked {
  return kill_trees(sub { index("\0" . slurp("/proc/$_[0]/environ"), "\0$marker\0") >= 0 });
}

# Sends a request about the container to the engine. Returns the response, or '' after an error.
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

# kill_program and kill_container return true once the attempt is gone, and can no longer be started
# by a late call of the worker.
sub kill_program {
  my $is_supervisor = sub {
    my ($pid, $started_at) = @_;
    return "$pid.$started_at" eq $target;
  };
  my $killed = kill_trees($is_supervisor) + kill_marked();
  return $killed == 0;
}

sub kill_container {
  kill_marked();
  request('POST', '/kill');
  my $details = request('GET', '/json');
  my ($status) = $details =~ /"State":\{[^{}]*?"Status":"(\w+)"/;
  return 1 if $details =~ m{^HTTP/\S+ 404} || $status =~ /^(exited|stopped|dead)$/;

  # A container that has not started cannot be killed. Remove it, so that it can never start.
  request('DELETE', '?force=1&v=1') if $status =~ /^(created|configured|initialized)$/;
  return 0;
}

# Reads the latest renewal, and returns the seconds until the attempt must be killed.
sub remaining {
  my $now = now();
  sysseek $renewals, 0, 0;
  sysread $renewals, my $text, 64;
  # If the two copies differ, the worker is in the middle of writing them.
  $deadline = $1 if $text =~ /^([\d.]+)\n\1\n/ && $1 > $deadline;
  return $must_kill ? 0 : $deadline - $now;
}

# Wait until the lease ends, or until the worker sends a command.
my ($commands, $is_worker_gone) = ('', 0);
syswrite STDOUT, "ready\n" if remaining() > 0;
for (;;) {
  my $remaining = remaining();
  # Wake up often, because select does not count the time for which the machine is suspended.
  my $timeout = $remaining < $POLL_SECONDS ? $remaining : $POLL_SECONDS;
  $timeout = 0 if $timeout < 0;

  my $read_set = '';
  vec($read_set, 0, 1) = 1 unless $is_worker_gone;
  if (select($read_set, undef, undef, $timeout) <= 0) {
    last if $remaining <= 0;
    next;
  }

  my $length = sysread STDIN, $commands, 4096, length $commands;
  $is_worker_gone = 1 if defined $length && !$length;
  while ($commands =~ s/^(.*)\n//) {
    exit if $1 eq 'bye';
    $must_kill = 1;
  }
}

# Kill until nothing is left: rapidly at first, and then once a second for about an hour.
for my $round (1 .. 3600) {
  my $is_gone = $kind eq 'program' ? kill_program() : kill_container();
  exit if $is_gone;
  select undef, undef, undef, $round < 20 ? 0.02 : 1;
}
exit 1;
