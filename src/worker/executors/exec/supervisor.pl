# The supervisor stands between the worker and the programs of its tasks. It runs one program at a
# time, and adopts the processes that lose their parent (as process 1 of a PID namespace, or as a
# child subreaper, prctl(2)). So it knows when the last process of an attempt is gone.
#
# It is not a shell script, because a shell reports exit code 137 and SIGKILL alike, drops
# environment names with dots, and reaps only its own children. perl-base is enough to run it.
#
# Arguments: the number of the system call prctl (0 for none), the seconds between SIGTERM and
# SIGKILL for programs whose worker has died, and the process name.
# Environment: REMOVE_SCRATCH, the shell script of scratch.ts.
# File descriptors: 0 commands, 1 responses, 2 errors before `ready`.
#
# A command is a line:
#   run LENGTH    LENGTH bytes of fields follow, each ended by NUL: the working directory or empty;
#                 the scratch directory; "UID GID GROUPS..." or empty; oom_score_adj; 1 if stderr
#                 goes to stdout; the stop scope, `all` or `main`;
#                 the numbers of prctl and capset if it may bind ports below 1024,
#                 or empty; the number of control groups; their directories; the numbers of unshare
#                 and mount; the number of read-only directories; their paths; the number of
#                 variables; NAME=VALUE...; the program; its arguments
#   stop NUMBER   sends this signal to every process of the attempt, but later to those that read
#                 from another one (tee, gzip). With the scope `main`, and below `quorate worker`, a
#                 process gets it only once its parent has ended
#   signal_remaining  sends it to those readers now
#   kill          sends SIGKILL to every process, until none is left
#   open_input    the next program reads from a pipe. If the worker dies, that program is killed at
#                 once, and never sees the end of its input
#   open_channel  like open_input, but that pipe is descriptor 3, and descriptor 4 leads back. The
#                 supervisor then outlasts a SIGTERM or SIGINT to the worker's whole tree
#   input LENGTH  LENGTH bytes for that pipe follow
#   end_input     closes the pipe after those bytes
#   pause NUMBER  1 stops reading the output, and 0 continues
# A response is a line:
#   ready               the first response
#   failed PHASE ERRNO   the program was not started; PHASE is a StartPhase of launcher.ts. If
#                       the program's file was found, three fields follow: its path in hex;
#                       `directory` or `file`; its interpreter in hex, or nothing
#   stdout LENGTH       LENGTH bytes of output follow; likewise stderr
#   channel LENGTH      likewise from descriptor 4, after all output that was written before
#   interrupted         the stop signal went to a process that does not ignore it
#   drained             all input is in the pipe; not sent for a channel
#   exit STATUS         the program has exited, with this wait status
#   empty               no process of the attempt is left, and all output was sent
#
# The supervisor reads the output, because it is never busy like the worker: stdout and stderr keep
# their order if they were written some milliseconds apart. It uses pipes, not sockets, because
# programs can open /dev/stdout by name (tee, curl -o). Every user can write to them.
use strict;

my ($prctl, $grace, $name) = @ARGV;
$0 = $name;
close_inherited();
# PR_SET_CHILD_SUBREAPER (36)
syscall $prctl + 0, 36, 1, 0, 0, 0 if $prctl;

# $program and $group are the ids of the program and of its process group, or 0. $busy: the attempt
# still has processes. $orphaned: the worker has died, and those processes have until $deadline.
# $commands is the input that has not been handled yet.
my ($program, $group, $busy, $killing, $orphaned, $deadline, $poll_interval, $commands) = (0, 0, 0, 0, 0, 0, 0, '');
# While an attempt is being stopped: the signal, the processes that got it, those that get it later, and when.
my ($stop_signal, $deferred_at, @signalled, @deferred) = (0, 0);
# Whether the stop has left some processes to their parents, and the second of the last look at those.
my ($stop_scope, $has_spared, $looked_at) = ('all', 0, 0);
# The current attempt's scratch directory and user. $uid is undefined for the worker's own user.
my ($scratch, $uid, $gid, @gids);
# The read end of each open pipe, by name.
my %output;
# After open_input: the bytes that wait, whether more may come, and the write end of the pipe.
my ($unwritten, $input_ended, $input);
my ($paused, $has_channel) = (0, 0);
my @streams = ('stdout', 'stderr', 'channel');
$SIG{CHLD} = sub {};
$SIG{PIPE} = 'IGNORE';

# Closes what the worker has inherited, such as the descriptor of its token file. Perl opens its own
# descriptors with close-on-exec, so a program gets only 0, 1 and 2.
sub close_inherited {
  my @descriptors = 3 .. 1023;
  if (opendir my $listing, '/proc/self/fd') { @descriptors = grep { /^\d+$/ && $_ > 2 } readdir $listing }
  for (@descriptors) { open my $handle, '<&=', $_ or next; close $handle }
}

sub respond {
  my ($line, $bytes) = @_;
  my $text = "$line\n" . ($bytes // '');
  my $sent = 0;
  while ($sent < length $text) {
    my $length = syswrite STDOUT, $text, length($text) - $sent, $sent;
    if (defined $length) { $sent += $length }
    # Only EINTR (4) is worth another try.
    elsif ($! != 4) { return }
  }
}

# Sends what one pipe holds now. Returns false at its end.
sub relay {
  my ($name) = @_;
  my $length = sysread $output{$name}, my $bytes, 65536;
  drain('stdout', 'stderr') if $name eq 'channel';
  respond("$name $length", $bytes) if $length;
  delete $output{$name} if defined $length && !$length;
  return $length;
}

sub drain {
  for my $name (@_) {
    # At most what a large pipe holds: a process that is left could write forever.
    for (1 .. 64) { last unless $output{$name} && readable($output{$name}) && relay($name) }
  }
}

# Returns the read end of a new pipe for the input, or nothing.
sub open_input {
  require Fcntl;
  pipe my $stdin, $input or return;
  chmod 0666, $stdin;
  fcntl $input, Fcntl::F_SETFL(), Fcntl::O_NONBLOCK();
  return $stdin;
}

# Writes as much input as the pipe takes now.
sub write_input {
  if (length $unwritten) {
    my $length = syswrite $input, $unwritten;
    # EPIPE: the program reads no more.
    return undef $input if !defined $length && $! == 32;
    substr $unwritten, 0, $length // 0, '';
    respond('drained') unless $has_channel || length $unwritten;
  }
  undef $input if $input_ended && !length $unwritten;
}

sub readable {
  my ($handle) = @_;
  my $read_set = '';
  vec($read_set, fileno $handle, 1) = 1;
  return select($read_set, undef, undef, 0) > 0;
}

# Returns the pids of the children by parent, and the names by pid.
sub read_processes {
  my (%children, %names);
  opendir my $proc, '/proc' or return {}, {};
  for my $pid (grep { /^\d+$/ } readdir $proc) {
    open my $file, '<', "/proc/$pid/stat" or next;
    local $/;
    (<$file> // '') =~ /\((.*)\) \S (\d+)/s or next;
    $names{$pid} = $1;
    push @{$children{$2}}, $pid;
  }
  return \%children, \%names;
}

# Returns the descendants of a process, but not those of one whose name passes the test $prunes.
sub descendants {
  my ($root, $prunes) = @_;
  my ($children, $names) = read_processes();
  my @found = $root // $$;
  for (my $index = 0; $index < @found; $index++) {
    my $pid = $found[$index];
    push @found, @{$children->{$pid} || []} unless $prunes && $pid != $$ && $prunes->($names->{$pid});
  }
  return @found[1 .. $#found];
}

# The descendants that the stop signal may reach now. A worker stops its own (stop-scope.ts).
sub stop_targets {
  return descendants($_[0], sub { ($stop_scope eq 'main' || $_[0] eq 'quorate-worker') && ($has_spared = 1) });
}

# Sends a signal. A stopped process must continue to receive it.
sub send_signal {
  my ($signal, @processes) = @_;
  kill $signal, @processes;
  kill 'CONT', @processes;
}

sub stop {
  ($stop_signal, @signalled) = @_;
  $poll_interval = 0.002;
  signal_next();
}

# In a container, root lacks CAP_SYS_PTRACE, so only a process's own user can see its descriptors.
sub pipe_readers {
  local $) = $gid if defined $uid;
  local $> = $uid if defined $uid;
  return grep { (readlink("/proc/$_/fd/0") // '') =~ /^pipe:/ } @_;
}

# Signals the processes that did not get the signal yet: at first all, later the new ones (a shell
# can start one more process before it gets the signal). A process that reads from a pipe comes
# later, because it sees the end of its input when the writer has ended. Signalled at the same time,
# tee would end before the last output of the program in front of it, and that program would die of
# a broken pipe while it saves its work.
sub signal_next {
  my %signalled = map { $_ => 1 } @signalled;
  my @all = grep { !$signalled{$_} } stop_targets();
  return $group && kill($stop_signal, -$group) && respond('interrupted') unless @all || @signalled;
  my %reads = map { $_ => 1 } pipe_readers(@all);
  my @writers = grep { !$reads{$_} } @all;
  @deferred = @writers ? keys %reads : ();
  signal_now(@writers ? @writers : @all);
}

sub signal_remaining {
  my %signalled = map { $_ => 1 } @signalled;
  signal_now(grep { !$signalled{$_}++ } map { ($_, stop_targets($_)) } @deferred);
  @deferred = ();
}

# Signals the processes whose parent has ended since the stop: they are now children of this one.
sub signal_orphans {
  $looked_at = time;
  my %known = map { $_ => 1 } @signalled, @deferred;
  my @orphans = grep { !$known{$_} } descendants($$, sub { 1 });
  my %reads = map { $_ => 1 } pipe_readers(@orphans);
  push @deferred, keys %reads;
  my @writers = grep { !$reads{$_} } @orphans or return;
  signal_now(@writers);
  $poll_interval = 0.002;
}

# Whether the stop signal has no effect on this process (proc_pid_status(5)).
sub ignores_stop {
  open my $file, '<', "/proc/$_[0]/status" or return !kill 0, $_[0];
  local $/;
  my $status = <$file> // '';
  my ($mask) = $status =~ /^SigIgn:\s*(\w+)/m or return !kill 0, $_[0];
  return $status =~ /^State:\s*[ZX].*^Threads:\s*[01]$/ms
    || substr unpack('B*', pack 'H*', $mask), -$stop_signal, 1;
}

sub signal_now {
  respond('interrupted') if grep { !ignores_stop($_) } @_;
  send_signal($stop_signal, @_);
  push @signalled, @_;
  $deferred_at = 0;
}

sub kill_all {
  # Stop them all first, so that none can start another process, or sees the end of a pipe.
  return kill('STOP', -1), kill('KILL', -1) if $$ == 1;
  my %stopped;
  for (1 .. 50) {
    my @new = grep { !$stopped{$_}++ } descendants() or last;
    kill 'STOP', @new;
  }
  kill 'KILL', keys %stopped;
  kill 'KILL', -$group if $group;
}

# Collects the children that have ended. Reports the program's exit, and the end of the last process.
sub reap {
  my $pid;
  while (($pid = waitpid -1, 1) > 0) {
    $looked_at = 0;
    next if $pid != $program;
    respond("exit $?");
    $program = 0;
  }
  return unless $busy && $pid == -1;
  return if !$prctl && $$ != 1 && kill 0, -$group;
  drain(@streams);
  %output = ();
  ($busy, $killing, $group, $deferred_at, $has_spared) = (0, 0, 0, 0, 0);
  @signalled = @deferred = ();
  respond('empty');
}

sub fork_failed {
  respond('failed fork ' . ($! + 0));
  respond('empty');
  %output = ();
}

sub write_file {
  my ($path, $text) = @_;
  open my $file, '>', $path or return 0;
  return syswrite $file, $text;
}

# Moves this process into a control group. Version 1 can move a single thread, which is faster.
sub join_group {
  my ($directory) = @_;
  return write_file(-e "$directory/tasks" ? "$directory/tasks" : "$directory/cgroup.procs", '0');
}

# Switches to the attempt's user. The next exec also replaces the saved ids. Returns success.
sub switch_user {
  return 1 unless defined $uid;
  # PR_SET_NO_NEW_PRIVS (38): a setuid file, which a container can leave in a volume, has no effect.
  return 0 if $prctl && syscall($prctl + 0, 38, 1, 0, 0, 0) != 0;
  $) = "$gid @gids";
  $( = $gid;
  ($<, $>) = ($uid, $uid);
  return $< == $uid && $> == $uid && $( == $gid && $) == $gid;
}

# Lets the next exec keep CAP_NET_BIND_SERVICE (10) and no other, as an ambient capability
# (capabilities(7)). The saved user id is still root's, so it is still permitted. Returns success.
sub keep_bind_capability {
  my ($prctl, $capset) = split ' ', $_[0];
  return 1 unless $capset && $^O eq 'linux';
  my ($header, $sets) = (pack('Li', 0x20080522, 0), pack 'L6', (1 << 10) x 3, (0) x 3);
  return syscall($capset + 0, $header, $sets) == 0 && syscall($prctl + 0, 47, 2, 10, 0, 0) == 0;
}

# Makes directories read-only for this process and its children, in a mount namespace of their own.
# It does nothing without the right to mount. Returns success.
sub mount_read_only {
  my ($calls, @paths) = @_;
  my ($unshare, $mount) = map { $_ + 0 } split ' ', $calls;
  return 1 unless @paths && $mount && $^O eq 'linux';
  # CLONE_NEWNS, and then MS_SLAVE | MS_REC, so that the machine does not see these mounts.
  return 1 if syscall($unshare, 0x20000) || syscall($mount, 0, my $root = '/', 0, 0x84000, 0);
  for my $path (@paths) {
    # MS_BIND | MS_REC, and then MS_BIND | MS_REMOUNT | MS_NODEV | MS_NOSUID | MS_RDONLY.
    return 0 if syscall($mount, $path, $path, 0, 0x5000, 0) || syscall($mount, 0, $path, 0, 0x1027, 0);
  }
  return 1;
}

# Replaces this process with the program. Returns the phase that failed, with its error in $!.
sub exec_program {
  my ($groups, $read_only, $oom_score_adj, $bind_calls, $directory, @argv) = @_;
  write_file('/proc/self/oom_score_adj', $oom_score_adj);
  for (@$groups) { join_group($_) or return 'group' }
  mount_read_only(@$read_only) or return 'mount';
  # The worker's directory can be below one that the user may not enter.
  chdir '/' if defined $uid;
  switch_user() && keep_bind_capability($bind_calls) or return 'user';
  $directory eq '' or chdir $directory or return 'chdir';
  exec { $argv[0] } @argv or return 'exec';
}

# Finds the file of a program like execvp(3), and returns the last fields of `failed`. Only the
# forked process calls this: it has the program's user, and can be killed if a path blocks.
sub describe_program {
  my ($name) = @_;
  my @paths = $name =~ m{/} ? $name
    : map { ($_ eq '' ? '.' : $_) . "/$name" } split /:/, $ENV{PATH} // '/bin:/usr/bin', -1;
  my ($path) = grep { -e } @paths or return;
  my $start = '';
  if (-f $path && open my $file, '<', $path) { sysread $file, $start, 256 }
  my ($interpreter) = $start =~ /^#![ \t]*([^\n \t\0]+)/;
  return unpack('H*', $path), -d $path ? 'directory' : 'file', unpack('H*', $interpreter // '');
}

# The worker is gone, so it cannot remove the last scratch directory.
sub clean_up_and_exit {
  exit if !defined $scratch || rmdir $scratch || !-e $scratch;
  $SIG{CHLD} = 'DEFAULT';
  exec '/bin/sh', '-c', $ENV{REMOVE_SCRATCH}, $scratch if chdir('/') && switch_user();
  exit 1;
}

# Carries out the command `run`: parses its fields, opens the pipes, and forks the program.
sub run {
  (my $directory, $scratch, my ($user, $oom_score_adj, $merge), $stop_scope, my ($bind_calls, $groups, @rest)) =
    split /\0/, $_[0], -1;
  ($uid, $gid, @gids) = split ' ', $user;
  pop @rest;
  my @groups = splice @rest, 0, $groups;
  my ($mount_calls, $paths) = splice @rest, 0, 2;
  my @read_only = ($mount_calls, splice @rest, 0, $paths);
  my $count = shift @rest;
  my @environment = splice @rest, 0, $count;

  # The next worker on this machine reads from the process name which devices and volumes are in use.
  my $own_name = join ' ', $name, grep { /^QUORATE_(DEVICE|VOLUME)_/ } @environment;
  $0 = $own_name if $0 ne $own_name;

  pipe $output{stdout}, my $stdout or return fork_failed();
  pipe $output{stderr}, my $stderr or return fork_failed();
  chmod 0666, $stdout, $stderr;
  my $stdin = defined $unwritten && (open_input() // return fork_failed());
  my $channel;
  pipe $output{channel}, $channel or return fork_failed() if $has_channel;

  my $pid = fork // return fork_failed();
  if (!$pid) {
    setpgrp 0, 0;
    %ENV = ();
    for (@environment) { my ($name, $value) = split /=/, $_, 2; $ENV{$name} = $value }
    $stdin && !$channel ? open STDIN, '<&', $stdin : open STDIN, '<', '/dev/null';
    open my $responses, '>&', \*STDOUT;
    open STDOUT, '>&', $stdout;
    open STDERR, '>&', $merge ? $stdout : $stderr;
    if ($channel) {
      # 3 and 4 were the pipe for stdout, which was opened first and has been copied by now.
      require POSIX;
      POSIX::dup2(fileno $stdin, 3);
      POSIX::dup2(fileno $channel, 4);
      # PR_SET_PDEATHSIG (1): without its supervisor, nobody could stop it or hear from it.
      syscall $prctl + 0, 1, 9, 0, 0, 0 if $prctl;
    }

    # Perl ignores SIGFPE.
    $SIG{$_} = 'DEFAULT' for 'PIPE', 'CHLD', 'FPE';
    my $phase = exec_program(\@groups, \@read_only, $oom_score_adj, $bind_calls, $directory, @rest);
    my @failure = ($phase, $! + 0);
    push @failure, describe_program($rest[0]) if $phase eq 'exec';
    syswrite $responses, "failed @failure\n";
    kill 'KILL', $$;
  }

  setpgrp $pid, $pid;
  ($program, $group, $busy, $poll_interval) = ($pid, $pid, 1, 0.002);
}

respond('ready');
for (;;) {
  reap();
  clean_up_and_exit() if $orphaned && !$busy;
  kill_all() if $killing ||= $orphaned && (defined $unwritten || time > $deadline);
  write_input() if $input;
  # No signal announces an orphan whose parent was not a child of this process.
  signal_orphans() if $has_spared && !$killing && $looked_at != time;
  if (@signalled && !grep { kill 0, $_ } @signalled) {
    # The readers get some time to process the rest of their input.
    $deferred_at ||= time + 5;
    signal_next() if time > $deferred_at;
  }

  # Wait for a command, for output, or for room in the input pipe.
  my ($read_set, $write_set) = ('', '');
  vec($read_set, 0, 1) = 1 unless $orphaned;
  vec($read_set, fileno $_, 1) = 1 for $paused ? () : values %output;
  vec($write_set, fileno $input, 1) = 1 if $input && length $unwritten;
  # A process that ends just before select begins does not interrupt it, so the first waits are
  # short.
  $poll_interval *= 2 if $poll_interval < 0.5;
  next if select($read_set, $write_set, undef, $killing || $orphaned ? 0.02 : $busy ? $poll_interval : undef) <= 0;

  # The channel comes last, because it empties the other pipes.
  for (@streams) { relay($_) if $output{$_} && vec($read_set, fileno $output{$_}, 1) }

  # Read commands. The end of the input means that the worker has died.
  next unless vec($read_set, 0, 1);
  my $length = sysread STDIN, $commands, 65536, length $commands;
  next unless defined $length;
  if ($length == 0) {
    ($orphaned, $deadline) = (1, time + $grace);
    stop(15) unless defined $unwritten;
    next;
  }

  while ($commands =~ /^(\w+) ?(\d*)\n/) {
    my ($command, $number, $head) = ($1, $2, $+[0]);
    if ($command eq 'run' || $command eq 'input') {
      last if length($commands) < $head + $number;
      my $bytes = substr $commands, $head, $number;
      if ($command eq 'run') { run($bytes) }
      else { $unwritten .= $bytes }
      $head += $number;
    }
    elsif ($command eq 'open_input') { $unwritten = '' }
    elsif ($command eq 'open_channel') { ($unwritten, $has_channel) = ('', 1); $SIG{TERM} = $SIG{INT} = sub {} }
    elsif ($command eq 'end_input') { $input_ended = 1 }
    elsif ($command eq 'pause') { $paused = $number }
    elsif ($command eq 'stop') { stop($number) }
    elsif ($command eq 'signal_remaining') { signal_remaining() }
    elsif ($command eq 'kill') { $killing = $busy }
    substr $commands, 0, $head, '';
  }
}
