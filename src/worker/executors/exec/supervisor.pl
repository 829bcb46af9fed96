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
#   run LENGTH    starts a program. LENGTH bytes of fields follow, which `parse_run` describes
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

# Constants from the system's headers. Loading them from modules would cost time and memory.
my ($EINTR, $EPIPE, $WNOHANG, $SIGKILL, $SIGTERM) = (4, 32, 1, 9, 15);
my ($PR_SET_PDEATHSIG, $PR_SET_CHILD_SUBREAPER, $PR_SET_NO_NEW_PRIVS) = (1, 36, 38);
my ($PR_CAP_AMBIENT, $PR_CAP_AMBIENT_RAISE) = (47, 2);
my ($CAPABILITY_VERSION_3, $CAP_NET_BIND_SERVICE) = (0x20080522, 10);
my ($LOCK_SH, $LOCK_NB) = (1, 4);
my $CLONE_NEWNS = 0x20000;
my ($MS_RDONLY, $MS_NOSUID, $MS_NODEV, $MS_REMOUNT) = (0x1, 0x2, 0x4, 0x20);
my ($MS_BIND, $MS_REC, $MS_SLAVE) = (0x1000, 0x4000, 0x80000);

my $FIRST_POLL_SECONDS = 0.002;
my $KILL_POLL_SECONDS = 0.02;
# When the writers have ended, the readers of their pipes get this long to process their input.
my $READER_GRACE_SECONDS = 5;

# `syscall` passes a string as a pointer, so `+ 0` turns arguments like $prctl into numbers.
my ($prctl, $grace, $name) = @ARGV;
$0 = $name;
close_inherited();
syscall $prctl + 0, $PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0 if $prctl;
my $is_process_one = $$ == 1;

# The worker.
my $commands = '';        # The bytes from the worker that have not been handled yet.
my $is_worker_gone = 0;
my $kill_at = 0;          # When the attempt is killed, once the worker is gone.

# The current attempt.
my $busy = 0;             # True from `run` until `empty`.
my $program = 0;          # The pid of the program, or 0 once it has exited.
my $group = 0;            # The program's process group.
my $killing = 0;
my $poll_interval = 0;

# The stop of the current attempt.
my $stop_scope = 'all';
my $stop_signal = 0;
my @signalled;            # The processes that have got the signal.
my @deferred;             # The readers of pipes, which get the signal later.
my $deferred_until = 0;   # When the readers get the signal, or 0 while writers are left.
my $has_spared = 0;       # Whether some processes were left for their parents to stop.
my $orphans_seen_at = 0;  # The second of the last call of `signal_orphans`.

# The current attempt's scratch directory and user. $uid is undefined for the worker's own user.
my ($scratch, $uid, $gid, @gids);
# The handle that holds the lock of `lock_scratch`.
my $scratch_lock;
# The read end of each open pipe, by name.
my %output;
# After open_input: the bytes that wait, whether more may come, and the write end of the pipe.
my ($unwritten, $input_ended, $input);
# In the forked child: the handle that keeps descriptor 0 open for writing.
my $unreadable_stdin;
my ($paused, $has_channel) = (0, 0);
my @streams = ('stdout', 'stderr', 'channel');

# The empty handler makes the end of a child interrupt `select`.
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
    elsif ($! != $EINTR) { return }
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
    # Read no more than a large pipe holds, because a remaining process could write forever.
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
    if (!defined $length && $! == $EPIPE) {
      # The program has closed its end of the pipe. Dropping the handle closes this end.
      undef $input;
      return;
    }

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

# Returns the descendants of $root, or else of the supervisor. If the optional function $prunes
# returns true for the name of a process, that process is included, but its descendants are not.
sub descendants {
  my ($root, $prunes) = @_;
  my ($children, $names) = read_processes();
  my @found = $root // $$;
  for (my $index = 0; $index < @found; $index++) {
    my $pid = $found[$index];
    my $is_pruned = $prunes && $pid != $$ && $prunes->($names->{$pid});
    push @found, @{$children->{$pid} || []} unless $is_pruned;
  }
  return @found[1 .. $#found];
}

# Returns the descendants that the stop signal may reach now. With the scope `main`, or if the
# program is itself a Quorate worker, the children are left to their parent (stop-scope.ts).
sub stop_targets {
  my ($root) = @_;
  return descendants($root, sub {
    my ($process_name) = @_;
    my $stops_own_children = $stop_scope eq 'main' || $process_name eq 'quorate-worker';
    $has_spared = 1 if $stops_own_children;
    return $stops_own_children;
  });
}

# Sends a signal. SIGCONT follows, because a suspended process would not handle the signal.
sub send_signal {
  my ($signal, @processes) = @_;
  kill $signal, @processes;
  kill 'CONT', @processes;
}

sub stop {
  ($stop_signal) = @_;
  @signalled = ();
  $poll_interval = $FIRST_POLL_SECONDS;
  signal_next();
}

# Returns those of the given processes whose stdin is a pipe. It looks as the attempt's user:
# in a container, root lacks CAP_SYS_PTRACE, so only a process's own user can see its descriptors.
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
  if (!@all && !@signalled) {
    # No process is visible, for example because there is no /proc. Signal the process group.
    respond('interrupted') if $group && kill($stop_signal, -$group);
    return;
  }

  my %reads = map { $_ => 1 } pipe_readers(@all);
  my @writers = grep { !$reads{$_} } @all;
  @deferred = @writers ? keys %reads : ();
  signal_now(@writers ? @writers : @all);
}

# Signals the deferred readers and their descendants.
sub signal_remaining {
  my %signalled = map { $_ => 1 } @signalled;
  signal_now(grep { !$signalled{$_}++ } map { ($_, stop_targets($_)) } @deferred);
  @deferred = ();
}

# Signals the processes whose parent has ended since the stop: the supervisor has adopted them.
sub signal_orphans {
  $orphans_seen_at = time;
  my %known = map { $_ => 1 } @signalled, @deferred;
  my @orphans = grep { !$known{$_} } descendants($$, sub { 1 });
  my %reads = map { $_ => 1 } pipe_readers(@orphans);
  push @deferred, keys %reads;
  my @writers = grep { !$reads{$_} } @orphans or return;
  signal_now(@writers);
  $poll_interval = $FIRST_POLL_SECONDS;
}

# Whether the stop signal has no effect on this process (proc_pid_status(5)).
sub ignores_stop {
  my ($pid) = @_;
  # If the status cannot be read, assume that the signal has an effect unless the process is gone.
  open my $file, '<', "/proc/$pid/status" or return !kill 0, $pid;
  local $/;
  my $status = <$file> // '';
  my ($mask) = $status =~ /^SigIgn:\s*(\w+)/m or return !kill 0, $pid;

  my $is_dead = $status =~ /^State:\s*[ZX].*^Threads:\s*[01]$/ms;
  # The last bit stands for signal 1.
  my $ignored_bits = unpack 'B*', pack 'H*', $mask;
  return $is_dead || substr $ignored_bits, -$stop_signal, 1;
}

sub signal_now {
  respond('interrupted') if grep { !ignores_stop($_) } @_;
  send_signal($stop_signal, @_);
  push @signalled, @_;
  $deferred_until = 0;
}

# Freezes all processes before it kills them, so that none can start a child or see a pipe end.
sub kill_all {
  if ($is_process_one) {
    # The pid -1 stands for all other processes of the PID namespace.
    kill 'STOP', -1;
    kill 'KILL', -1;
    return;
  }

  my %stopped;
  for (1 .. 50) {
    my @new = grep { !$stopped{$_}++ } descendants() or last;
    kill 'STOP', @new;
  }
  kill 'KILL', keys %stopped;
  kill 'KILL', -$group if $group;
}

# Collects the children that have ended, and ends the attempt when no process is left.
sub reap {
  my $pid;
  while (($pid = waitpid -1, $WNOHANG) > 0) {
    $orphans_seen_at = 0;
    next if $pid != $program;
    respond("exit $?");
    $program = 0;
  }

  my $has_children = $pid != -1;
  return if !$busy || $has_children;
  # If the supervisor cannot adopt orphans, only the process group shows whether any are left.
  my $adopts_orphans = $prctl || $is_process_one;
  return if !$adopts_orphans && kill 0, -$group;

  drain(@streams);
  %output = ();
  ($busy, $killing, $group, $deferred_until, $has_spared) = (0, 0, 0, 0, 0);
  @signalled = @deferred = ();
  undef $scratch_lock;
  respond('empty');
}

sub fork_failed {
  respond('failed fork ' . ($! + 0));
  respond('empty');
  %output = ();
  undef $scratch_lock;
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

  # A container can leave a setuid file in a volume. Such a file must give no privileges.
  return 0 if $prctl && syscall($prctl + 0, $PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0;

  # $( and $< are the real group and user. $) and $> are the effective group and user.
  $) = "$gid @gids";
  $( = $gid;
  ($<, $>) = ($uid, $uid);
  return $< == $uid && $> == $uid && $( == $gid && $) == $gid;
}

# Lets the next exec keep CAP_NET_BIND_SERVICE and no other, as an ambient capability
# (capabilities(7)). The saved user id is still root's, so it is still permitted. Returns success.
sub keep_bind_capability {
  my ($prctl, $capset) = split ' ', $_[0];
  return 1 unless $capset && $^O eq 'linux';

  my $header = pack 'Li', $CAPABILITY_VERSION_3, 0;
  # The low words of the effective, permitted and inheritable sets, and then their high words.
  my $sets = pack 'L6', (1 << $CAP_NET_BIND_SERVICE) x 3, (0) x 3;
  return syscall($capset + 0, $header, $sets) == 0
    && syscall($prctl + 0, $PR_CAP_AMBIENT, $PR_CAP_AMBIENT_RAISE, $CAP_NET_BIND_SERVICE, 0, 0) == 0;
}

# Makes directories read-only for this process and its children, in a mount namespace of their own.
# It does nothing without the right to mount. Returns success.
sub mount_read_only {
  my ($calls, @paths) = @_;
  my ($unshare, $mount) = map { $_ + 0 } split ' ', $calls;
  return 1 unless @paths && $mount && $^O eq 'linux';

  return 1 if syscall($unshare, $CLONE_NEWNS) != 0;
  # MS_SLAVE hides the following mounts from the rest of the machine.
  my $root = '/';
  return 1 if syscall($mount, 0, $root, 0, $MS_SLAVE | $MS_REC, 0) != 0;

  my $read_only_flags = $MS_BIND | $MS_REMOUNT | $MS_NODEV | $MS_NOSUID | $MS_RDONLY;
  for my $path (@paths) {
    return 0 if syscall($mount, $path, $path, 0, $MS_BIND | $MS_REC, 0) != 0;
    return 0 if syscall($mount, 0, $path, 0, $read_only_flags, 0) != 0;
  }
  return 1;
}

# Returns success.
sub open_stdin {
  my ($stdin) = @_;
  return open STDIN, '<', $stdin if $stdin ne 'unreadable';
  # A new file gets the lowest free descriptor.
  close STDIN;
  return open($unreadable_stdin, '>', '/dev/null') && fileno($unreadable_stdin) == 0;
}

# Replaces this process with the program. Returns the phase that failed, with its error in $!.
sub exec_program {
  my ($run) = @_;
  write_file('/proc/self/oom_score_adj', $run->{oom_score_adj});
  for (@{$run->{control_groups}}) { join_group($_) or return 'group' }
  mount_read_only($run->{mount_calls}, @{$run->{read_only_paths}}) or return 'mount';

  # The worker's directory can be below a directory that the user may not enter.
  chdir '/' if defined $uid;
  switch_user() or return 'user';
  keep_bind_capability($run->{bind_calls}) or return 'user';
  if ($run->{directory} ne '') { chdir $run->{directory} or return 'chdir' }
  # This comes after `switch_user`, because that user could have replaced the file with a link.
  if ($run->{stdin} ne '') { open_stdin($run->{stdin}) or return 'stdin' }

  my @argv = @{$run->{argv}};
  exec { $argv[0] } @argv or return 'exec';
}

# Finds the file of a program like execvp(3), and returns the last fields of `failed`. Only the
# forked process calls this: it has the program's user, and can be killed if a path blocks.
sub describe_program {
  my ($name) = @_;
  my @directories = map { $_ eq '' ? '.' : $_ } split /:/, $ENV{PATH} // '/bin:/usr/bin', -1;
  my @paths = $name =~ m{/} ? $name : map { $_ . "/$name" } @directories;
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

# Removes a count and that many items from the front of the fields, and returns the items.
sub take_list {
  my ($fields) = @_;
  my $count = shift @$fields;
  return [splice @$fields, 0, $count];
}

# Parses the fields of the command `run`, each of which ends with NUL.
sub parse_run {
  my @fields = split /\0/, $_[0], -1;
  pop @fields;

  my %run;
  $run{directory} = shift @fields;              # The working directory, or empty.
  $run{scratch} = shift @fields;                # The scratch directory.
  $run{user} = shift @fields;                   # "UID GID GROUPS...", or empty.
  $run{oom_score_adj} = shift @fields;
  $run{stdin} = shift @fields;                  # The path of a file, `unreadable`, or empty.
  $run{merges_stderr} = shift @fields;          # 1 if stderr goes to stdout.
  $run{stop_scope} = shift @fields;             # `all` or `main`.
  $run{bind_calls} = shift @fields;             # The numbers of prctl and capset if the program
                                                # may bind ports below 1024, or else empty.
  $run{control_groups} = take_list(\@fields);   # Their directories.
  $run{mount_calls} = shift @fields;            # The numbers of unshare and mount.
  $run{read_only_paths} = take_list(\@fields);
  $run{environment} = take_list(\@fields);      # Each is NAME=VALUE.
  $run{argv} = \@fields;
  return \%run;
}

# Runs in the forked child. It connects the pipes and executes the program, and never returns.
sub become_program {
  my ($run, $stdin, $stdout, $stderr, $channel) = @_;
  setpgrp 0, 0;
  %ENV = ();
  for (@{$run->{environment}}) {
    my ($name, $value) = split /=/, $_, 2;
    $ENV{$name} = $value;
  }

  if ($stdin && !$channel) { open STDIN, '<&', $stdin }
  else { open STDIN, '<', '/dev/null' }
  open my $responses, '>&', \*STDOUT;
  open STDOUT, '>&', $stdout;
  open STDERR, '>&', $run->{merges_stderr} ? $stdout : $stderr;

  if ($channel) {
    # 3 and 4 were the pipe for stdout, which was opened first and has been copied by now.
    require POSIX;
    POSIX::dup2(fileno $stdin, 3);
    POSIX::dup2(fileno $channel, 4);
    # Die with the supervisor, because nobody else could stop this process or read its messages.
    syscall $prctl + 0, $PR_SET_PDEATHSIG, $SIGKILL, 0, 0, 0 if $prctl;
  }

  # The program would inherit ignored signals. Perl itself ignores SIGFPE.
  $SIG{$_} = 'DEFAULT' for 'PIPE', 'CHLD', 'FPE';
  my $phase = exec_program($run);

  my @failure = ($phase, $! + 0);
  push @failure, describe_program($run->{argv}[0]) if $phase eq 'exec';
  syswrite $responses, "failed @failure\n";
  kill 'KILL', $$;
}

# systemd-tmpfiles deletes old temporary files, but skips a directory that has a lock
# (tmpfiles.d(5)). Because of the `/.`, a named pipe in place of the directory cannot block `open`.
sub lock_scratch {
  return if $scratch eq '';
  flock $scratch_lock, $LOCK_SH | $LOCK_NB if open $scratch_lock, '<', "$scratch/.";
}

# Starts an attempt. The child's ends of the pipes are closed here when this function returns.
sub run {
  my $run = parse_run($_[0]);
  $scratch = $run->{scratch};
  $stop_scope = $run->{stop_scope};
  ($uid, $gid, @gids) = split ' ', $run->{user};

  # The next worker on this machine reads from the process name which devices and volumes are in use.
  my $own_name = join ' ', $name, grep { /^QUORATE_(DEVICE|VOLUME)_/ } @{$run->{environment}};
  $0 = $own_name if $0 ne $own_name;

  pipe $output{stdout}, my $stdout or return fork_failed();
  pipe $output{stderr}, my $stderr or return fork_failed();
  chmod 0666, $stdout, $stderr;
  my ($stdin, $channel);
  if (defined $unwritten) { $stdin = open_input() // return fork_failed() }
  if ($has_channel) { pipe $output{channel}, $channel or return fork_failed() }

  # The lock comes after the pipes, because `become_program` relies on their descriptors.
  lock_scratch();
  my $pid = fork // return fork_failed();
  become_program($run, $stdin, $stdout, $stderr, $channel) if $pid == 0;

  setpgrp $pid, $pid;
  $program = $group = $pid;
  $busy = 1;
  $poll_interval = $FIRST_POLL_SECONDS;
}

sub handle_command {
  my ($command, $number, $bytes) = @_;
  if ($command eq 'run') { run($bytes) }
  elsif ($command eq 'input') { $unwritten .= $bytes }
  elsif ($command eq 'open_input') { $unwritten = '' }
  elsif ($command eq 'open_channel') {
    $unwritten = '';
    $has_channel = 1;
    $SIG{TERM} = $SIG{INT} = sub {};
  }
  elsif ($command eq 'end_input') { $input_ended = 1 }
  elsif ($command eq 'pause') { $paused = $number }
  elsif ($command eq 'stop') { stop($number) }
  elsif ($command eq 'signal_remaining') { signal_remaining() }
  elsif ($command eq 'kill') { $killing = $busy }
}

# Reads from the worker, and handles each command that has arrived in full.
sub read_commands {
  my $length = sysread STDIN, $commands, 65536, length $commands;
  return unless defined $length;
  if ($length == 0) {
    $is_worker_gone = 1;
    $kill_at = time + $grace;
    stop($SIGTERM) unless defined $unwritten;
    return;
  }

  while ($commands =~ /^(\w+) ?(\d*)\n/) {
    my ($command, $number, $line_length) = ($1, $2, $+[0]);
    my $body_length = $command eq 'run' || $command eq 'input' ? $number : 0;
    last if length($commands) < $line_length + $body_length;

    my $bytes = substr $commands, $line_length, $body_length;
    handle_command($command, $number, $bytes);
    substr $commands, 0, $line_length + $body_length, '';
  }
}

# During a stop, signals the processes whose turn has come.
sub continue_stop {
  # Look for orphans every second, because no signal announces that a grandchild has ended.
  signal_orphans() if $has_spared && !$killing && $orphans_seen_at != time;

  my $have_signalled_ended = @signalled && !grep { kill 0, $_ } @signalled;
  if ($have_signalled_ended) {
    $deferred_until ||= time + $READER_GRACE_SECONDS;
    signal_next() if time > $deferred_until;
  }
}

# Returns the timeout for the next select, or undef for none. A process that ends just before select
# begins does not interrupt it, so the first timeouts are short.
sub next_timeout {
  $poll_interval *= 2 if $poll_interval < 0.5;
  return $KILL_POLL_SECONDS if $killing || $is_worker_gone;
  return $busy ? $poll_interval : undef;
}

respond('ready');
for (;;) {
  reap();
  if ($is_worker_gone) {
    clean_up_and_exit() unless $busy;
    # A program that reads input from the worker gets no grace period.
    $killing ||= defined $unwritten || time > $kill_at;
  }
  kill_all() if $killing;
  write_input() if $input;
  continue_stop();

  # Wait for a command, for output, or for room in the input pipe.
  my ($read_set, $write_set) = ('', '');
  vec($read_set, 0, 1) = 1 unless $is_worker_gone;
  if (!$paused) { vec($read_set, fileno $_, 1) = 1 for values %output }
  vec($write_set, fileno $input, 1) = 1 if $input && length $unwritten;
  next if select($read_set, $write_set, undef, next_timeout()) <= 0;

  # The channel comes last, because relaying it empties the other pipes.
  for (@streams) { relay($_) if $output{$_} && vec($read_set, fileno $output{$_}, 1) }
  read_commands() if vec($read_set, 0, 1);
}
