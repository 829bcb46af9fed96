# Waits for the worker to exit, which closes stdin. If the worker wrote `bye` first, there is
# nothing to do. Otherwise this stops and removes all containers whose name ends with this start of
# the worker. A restarted worker renames the containers that it adopts. perl-base is enough.
#
# Arguments: the engine's socket, the id of the worker's start, the seconds to wait for a restart,
# and the seconds between the stop signal and SIGKILL.
use strict;
use IO::Socket::UNIX;
my ($path, $start, $restart_wait, $grace) = @ARGV;
$0 = "quorate-container-reaper $path";
exit if defined <STDIN>;
$SIG{CHLD} = 'IGNORE';
sub request {
  my ($method, $target) = @_;
  my $engine = IO::Socket::UNIX->new(Peer => $path) or return;
  print $engine "$method $target HTTP/1.0\r\nHost: engine\r\nContent-Length: 0\r\n\r\n";
  local $/;
  return <$engine>;
}
sleep $restart_wait;
for (1 .. 1000) {
  my $list = request('GET', "/containers/json?all=1&filters=%7B%22name%22:%5B%22%5B.%5D$start%24%22%5D%7D") // '';
  if ($list =~ m{^HTTP/\S+ 200}) {
    my @remaining = $list =~ /"Id":"([0-9a-f]{12,})"/g or exit;
    for my $id (@remaining) {
      next if fork;
      request('POST', "/containers/$id/stop?t=$grace");
      request('DELETE', "/containers/$id?force=1&v=1");
      exit;
    }
  }
  sleep $grace + 1;
}
