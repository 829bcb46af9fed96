# Guards a command that the worker runs in a container, as with `docker exec`. The engine has no
# call that kills such a command. So this guard kills the command when the guard's stdin closes,
# which also happens when the worker dies. As root it sends the signals from the host. Otherwise it
# runs a shell script inside the container.
#
# Descriptor 3 is the command's connection to the engine. The guard keeps it open until the command
# is gone, so that the command never mistakes an interrupted input for a complete input.
#
# Arguments: the engine's socket; the ids of the container and of the exec; a NAME=VALUE that only
# the command has in its environment. It prints `ready` if it has a way to kill. perl-base is enough.
use strict;
use IO::Socket::UNIX;

# For this many rounds, the guard tries again quickly, and expects that the command may still start.
my $FAST_ROUNDS = 20;

my ($socket, $container, $exec, $marker) = @ARGV;
$0 = "quorate-command-guard $exec";
$SIG{$_} = 'IGNORE' for 'PIPE', 'TERM', 'INT', 'HUP';

# The same as kill_from_host, with nothing but the shell of the container. Its arguments are the
# marker, and the command's sessions as far as they are known. After `set --`, $2 is the parent of a
# process and $4 is its session.
my $KILL_INSIDE = <<'END';
marker=$0 sessions=" $* " found=" " more=1
cd /proc || exit
while [ "$more" ]; do
  more=
  for pid in [0-9]*; do
    case $found in *" $pid "*) continue ;; esac
    read -r stat < $pid/stat || continue
    set -- ${stat##*) }
    ours= line=
    case $found in *" $2 "*) ours=1 ;; esac
    case $sessions in *" $4 "*) ours=1 ;; esac
    while read -r line || [ "$line" ]; do
      case $line in *"$marker"*) ours=1 ;; esac
      line=
    done < $pid/environ
    [ "$ours" ] || continue
    kill -STOP $pid
    found="$found$pid " more=1
    [ $4 -gt 1 ] && sessions="$sessions$4 "
  done
done
kill -KILL $found
END

sub slurp {
  open my $file, '<', $_[0] or return '';
  local $/;
  return <$file> // '';
}

# Sends a request to the engine. Returns the response, or '' after an error.
sub request {
  my ($method, $path, $body) = (@_, '');
  my $response = eval {
    local $SIG{ALRM} = sub { die };
    alarm 30;
    my $engine = IO::Socket::UNIX->new(Peer => $socket) or die;
    print $engine "$method $path HTTP/1.0\r\nHost: engine\r\nContent-Type: application/json\r\n",
      'Content-Length: ', length $body, "\r\n\r\n$body";
    local $/;
    <$engine>;
  };
  alarm 0;
  return $response // '';
}

sub to_json_string {
  my ($text) = @_;
  $text =~ s/(["\\\n])/sprintf '\\u%04x', ord $1/ge;
  return qq("$text");
}

# Runs a shell script in the container, and returns the engine's response with its output.
sub run_inside {
  my $words = join ',', map { to_json_string($_) } 'sh', '-c', @_;
  my $created = request('POST', "/containers/$container/exec", qq({"AttachStdout":true,"Cmd":[$words]}));
  return $created =~ /"Id":"(\w+)"/ ? request('POST', "/exec/$1/start", '{}') : '';
}

# Returns the container's live processes that are visible here, by pid. Each has its parent, and the
# id of its session both outside and inside the container's PID namespace (proc_pid_status(5)).
sub processes {
  opendir my $proc, '/proc' or return {};
  my %found;
  for my $pid (grep { /^\d+$/ && index(slurp("/proc/$_/cgroup"), $container) >= 0 } readdir $proc) {
    my $status = slurp("/proc/$pid/status");
    my $is_dead = $status =~ /^State:\s*[ZX].*^Threads:\s*[01]$/ms;
    next if $is_dead;
    $found{$pid} = { parent => $1, outer_session => $2, inner_session => $3 }
      if $status =~ /^PPid:\s*(\d+).*^NSsid:[\d\t]*\t(\d+)\t(\d+)$/ms;
  }
  return \%found;
}

sub has_marker {
  my ($pid) = @_;
  return index(slurp("/proc/$pid/environ"), "$marker\0") >= 0;
}

# Kills the processes that are in the command's session or have its marker, and their descendants.
# They are all frozen with SIGSTOP first, so that no process sees the end of a pipe.
sub kill_from_host {
  my ($leader) = @_;
  my %stopped;
  for (1 .. 50) {
    my $all = processes();
    my @running = grep { !$stopped{$_} } keys %$all;
    my @new = grep {
      $all->{$_}{outer_session} == $leader || $stopped{$all->{$_}{parent}} || has_marker($_)
    } @running;
    last unless @new;

    kill 'STOP', @new;
    $stopped{$_} = 1 for @new;
  }
  kill 'KILL', keys %stopped;
}

sub kill_from_inside {
  my ($leader) = @_;
  my @members = grep { $_->{outer_session} == $leader } values %{processes()};
  run_inside($KILL_INSIDE, $marker, map { $_->{inner_session} } @members);
}

# $details is the engine's description of the command, or '' if the engine has not responded.
sub may_be_running {
  my ($details, $round) = @_;
  return 1 if $details =~ /"Running":true/;

  # An engine that accepts connections but does not respond is hanging.
  return 1 if $details eq '' && IO::Socket::UNIX->new(Peer => $socket);

  my $has_not_started = $details =~ /"ExitCode":null/;
  return $has_not_started && $round <= $FAST_ROUNDS;
}

# Find a way to kill. Signal 0 only tests whether the container's processes can be signalled.
my $is_root = $> == 0;
my $kills_from_host = $is_root && kill 0, keys %{processes()};
exit 1 unless $kills_from_host || run_inside('echo $0-works', 'shell') =~ /shell-works/;
syswrite STDOUT, "ready\n";

# Wait until stdin closes.
1 while <STDIN>;

# Kill at least once, because a command that has ended may have left children behind.
for (my $round = 1; ; $round++) {
  my $details = request('GET', "/exec/$exec/json");
  my $is_running = may_be_running($details, $round);
  exit if $round > 1 && !$is_running;

  # The command leads its own session. If its pid is unknown, -1 matches no session.
  my $leader = $details =~ /"Pid":([1-9]\d*)/ ? $1 : -1;
  if ($kills_from_host) { kill_from_host($leader) }
  else { kill_from_inside($leader) }

  my $pause_seconds = $round < $FAST_ROUNDS ? 0.05 : 5;
  select undef, undef, undef, $pause_seconds if $is_running;
}
