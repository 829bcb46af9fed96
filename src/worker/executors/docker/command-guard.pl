# Kills a command in a container when stdin closes, which it also does when the worker dies. The
# engine has no call for that. Descriptor 3 is the command's connection to the engine. It stays open
# here until the command is gone, so the command never takes a broken input for a complete one.
#
# Arguments: the engine's socket; the ids of the container and of the exec; a NAME=VALUE that only
# the command has in its environment. It prints `ready` if it has a way to kill. perl-base is enough.
use strict;
use IO::Socket::UNIX;

my ($socket, $container, $exec, $marker) = @ARGV;
$0 = "quorate-command-guard $exec";
$SIG{$_} = 'IGNORE' for 'PIPE', 'TERM', 'INT', 'HUP';

# The same as kill_from_host, with nothing but the shell of the container. Its arguments are the
# marker, and the command's sessions as far as they are known.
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

# Runs a shell script in the container, and returns the engine's response with its output.
sub run_inside {
  my $words = join ',', map { '"' . s/(["\\\n])/sprintf '\\u%04x', ord $1/ger . '"' } 'sh', '-c', @_;
  my $created = request('POST', "/containers/$container/exec", qq({"AttachStdout":true,"Cmd":[$words]}));
  return $created =~ /"Id":"(\w+)"/ ? request('POST', "/exec/$1/start", '{}') : '';
}

# The live processes of the container that are visible here. Each has its parent, and its session as
# the engine and as the container number it (proc_pid_status(5)).
sub processes {
  opendir my $proc, '/proc' or return {};
  my %found;
  for my $pid (grep { /^\d+$/ && index(slurp("/proc/$_/cgroup"), $container) >= 0 } readdir $proc) {
    my $status = slurp("/proc/$pid/status");
    next if $status =~ /^State:\s*[ZX].*^Threads:\s*[01]$/ms;
    $found{$pid} = { parent => $1, outer => $2, inner => $3 }
      if $status =~ /^PPid:\s*(\d+).*^NSsid:[\d\t]*\t(\d+)\t(\d+)$/ms;
  }
  return \%found;
}

# Kills the command's session, all that has its marker, and their descendants. All are stopped
# first, so that none sees the end of a pipe.
sub kill_from_host {
  my ($leader) = @_;
  my %stopped;
  for (1 .. 50) {
    my $all = processes();
    my @new = grep {
      !$stopped{$_} && ($all->{$_}{outer} == $leader || $stopped{$all->{$_}{parent}}
        || index(slurp("/proc/$_/environ"), "$marker\0") >= 0)
    } keys %$all or last;
    kill 'STOP', @new;
    $stopped{$_} = 1 for @new;
  }
  kill 'KILL', keys %stopped;
}

my $kills_from_host = $> == 0 && kill 0, keys %{processes()};
exit 1 unless $kills_from_host || run_inside('echo $0-works', 'shell') =~ /shell-works/;
syswrite STDOUT, "ready\n";

# Wait for the end of stdin, and then keep killing until the engine says that the command has ended.
1 while <STDIN>;
for (my $round = 1; ; $round++) {
  my $details = request('GET', "/exec/$exec/json");
  # It may also run if the engine hangs, or is still about to start it.
  my $is_running = $details =~ /"Running":true/
    || $details eq '' && IO::Socket::UNIX->new(Peer => $socket)
    || $details =~ /"ExitCode":null/ && $round <= 20;
  exit if $round > 1 && !$is_running;

  my $leader = $details =~ /"Pid":([1-9]\d*)/ ? $1 : -1;
  if ($kills_from_host) { kill_from_host($leader) }
  else {
    my @members = grep { $_->{outer} == $leader } values %{processes()};
    run_inside($KILL_INSIDE, $marker, map { $_->{inner} } @members);
  }
  select undef, undef, undef, $round < 20 ? 0.05 : 5 if $is_running;
}
