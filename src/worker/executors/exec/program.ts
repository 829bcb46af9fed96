/** Works out the arguments, environment and directory with which a task's program is started. */
import { userInfo } from 'node:os';
import { isAbsolute, join, resolve } from 'node:path';
import { FIRST_UNPRIVILEGED_PORT } from '../../../model/service.ts';
import type { ExecRun, ProgramOptions } from '../../../model/task.ts';
import { hasSentStdin, STDIN_ENTRY } from '../../../model/tasks/archive.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import {
  type AttemptResources,
  FILES_VARIABLE,
  NO_ATTEMPT_RESOURCES,
  type Sandbox,
  toEnvironment,
} from '../../resources/attempt-resources.ts';
import { oomScoreAdjFor } from '../../resources/cgroups.ts';
import { GPU_VARIABLES, toGpuVariables } from '../../resources/gpus.ts';
import { TEMPORARY_VARIABLE } from '../executor.ts';
import { toWorkflowVariables } from '../results.ts';
import { toTraceVariables } from '../trace-variables.ts';
import { LEASE_VARIABLE, type Watchdog } from '../watchdog.ts';
import type { SentStamps } from '../work-directory.ts';
import type { ExecUser } from './exec-user.ts';
import type { Program } from './launcher.ts';
import type { AttemptCgroup } from './limits.ts';

/** The only variables that programs inherit, so that the worker's secrets do not leak. */
const INHERITED_VARIABLES = [
  'PATH',
  'HOME',
  'USER',
  'LOGNAME',
  'SHELL',
  'LANG',
  'LANGUAGE',
  'LC_ALL',
  'LC_CTYPE',
  'TZ',
  ...GPU_VARIABLES,
] as const;

export type Variables = Record<string, string>;

/** The variables that every program of this worker starts from. */
export function readInheritedVariables(environment: NodeJS.ProcessEnv): Variables {
  const inherited = ownLoginVariables();
  for (const name of INHERITED_VARIABLES) {
    const value = environment[name];
    if (value !== undefined) inherited[name] = value;
  }
  return inherited;
}

/** The variables that describe an attempt and its resources. A task cannot override them. */
export function buildAttemptVariables(
  assignment: Assignment,
  allocated: AttemptResources,
  inherited: Variables,
  nodeId: string,
  watchdog: Watchdog | null,
): Variables {
  const hasResources = allocated !== NO_ATTEMPT_RESOURCES;
  return {
    ...(hasResources && toEnvironment(allocated, inherited, assignment.config)),
    ...toTraceVariables(assignment),
    QUORATE_TASK_ID: assignment.taskId,
    QUORATE_EPOCH: String(assignment.epoch),
    QUORATE_ATTEMPT: String(assignment.attempt),
    QUORATE_NODE_ID: nodeId,
    ...(assignment.isTemporary && { [TEMPORARY_VARIABLE]: '1' }),
    ...(watchdog && { [LEASE_VARIABLE]: watchdog.marker }),
  };
}

/** The operating system, and the protocol of the supervisor, end each string at its first NUL. */
export function containsNul({ argv, env, cwd }: ExecRun, variables: Variables): boolean {
  const namesAndValues = Object.entries({ ...env, ...variables }).flat();
  return [...argv, ...namesAndValues, cwd ?? ''].some((text) => text.includes('\0'));
}

export interface WorkDirectory {
  readonly path: string;
  /** Empty until the directory has been filled, which is before the program starts. */
  sent: SentStamps;
}

/** What the executor has put on disk for an attempt. */
export interface Workspace {
  /** The attempt's temporary directory. */
  readonly scratch: string;
  /** The attempt's own working directory inside `scratch`, or null if the task needs none. */
  readonly work: WorkDirectory | null;
  /** The task's `run`, with its references to secrets and files filled in. */
  readonly run: ExecRun;
  /** The directory with the files of a service, or null if there are none. */
  readonly filesDirectory: string | null;
  /** The descriptor of the empty file for the results of dependencies, if the task has any. */
  readonly resultsFile: number | undefined;
}

interface ProgramParts {
  readonly workspace: Workspace;
  readonly settings: ProgramOptions;
  /** From `chooseDirectory`. */
  readonly cwd: string | null;
  readonly group: AttemptCgroup | null;
  readonly user: ExecUser | null;
  readonly hasGpus: boolean;
  readonly inherited: Variables;
  readonly variables: Variables;
}

export function buildProgram(
  assignment: Assignment,
  allocated: AttemptResources,
  parts: ProgramParts,
): Program {
  const { workspace, settings, group, user } = parts;
  // Another user may not be allowed to enter the worker's directory.
  const cwd = user !== null && !parts.cwd ? workspace.scratch : parts.cwd;

  return {
    argv: workspace.run.argv,
    environment: buildEnvironment(assignment, { ...parts, cwd }),
    cwd,
    scratch: workspace.scratch,
    user,
    oomScoreAdj: oomScoreAdjFor(assignment.resources?.memoryMiB ?? 0),
    stdin: chooseStdin(workspace),
    mergeOutput: settings.mergeOutput,
    stopScope: settings.stopScope,
    groups: group?.directories ?? [],
    bindsLowPorts: allocated.instance?.ports.some(({ port }) => port < FIRST_UNPRIVILEGED_PORT),
    readOnlyPaths: allocated.volumes?.flatMap(({ path, readOnly }) => (readOnly ? path : [])),
  };
}

function chooseStdin({ run, scratch }: Workspace): Program['stdin'] {
  if (hasSentStdin(run)) return join(scratch, STDIN_ENTRY);
  return run.stdin === 'unreadable' ? run.stdin : undefined;
}

/** Each source of variables overrides the sources before it. */
function buildEnvironment(
  assignment: Assignment,
  { workspace, cwd, user, hasGpus, inherited, variables }: ProgramParts,
): Variables {
  const { scratch, run, filesDirectory } = workspace;
  const login = user === null ? null : { ...loginVariables(user.name), HOME: user.home ?? scratch };
  const noGpusVisible = hasGpus ? toGpuVariables([], inherited) : null;

  return {
    HOME: scratch,
    ...inherited,
    ...login,
    TMPDIR: scratch,
    // Programs expect this from a shell. Without it, a Makefile's `$(PWD)/build` is `/build`.
    PWD: resolve(cwd ?? ''),
    ...noGpusVisible,
    ...run.env,
    ...variables,
    ...(filesDirectory !== null && { [FILES_VARIABLE]: filesDirectory }),
    ...toWorkflowVariables(assignment, scratch),
  };
}

/**
 * Chooses a program's working directory. A program that runs as another user, or in a sandbox, does
 * not start in the worker's directory, so a relative path must be made absolute. Returns null for
 * the default: the worker's directory or, for another user, the attempt's scratch directory.
 */
export function chooseDirectory(
  cwd: string | null,
  user: ExecUser | null,
  sandbox: Sandbox | undefined,
): string | null {
  if (user === null && sandbox === undefined) return cwd;
  if (!cwd) return user === null ? process.cwd() : null;
  return isAbsolute(cwd) ? cwd : `${process.cwd()}/${cwd}`;
}

const loginVariables = (name: string): Record<string, string> => ({
  USER: name,
  LOGNAME: name,
  SHELL: '/bin/sh',
});

/** Defaults for a worker started without these variables, as under systemd. */
function ownLoginVariables(): Record<string, string> {
  try {
    const { username, homedir } = userInfo();
    return { ...loginVariables(username), HOME: homedir };
  } catch {
    // The worker's user id has no entry in the system's list of accounts.
    return loginVariables(String(process.getuid?.()));
  }
}
