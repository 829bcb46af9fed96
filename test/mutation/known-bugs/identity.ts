import { type Mutant, mutant, sim, unit } from '../mutant.ts';

/**
 * Bugs in manager identity: founding, disk replacement, old copies of disks, eras
 * (docs/decisions/cluster.md#membership).
 */

const DECIDE = 'src/manager/bootstrap/decide.ts';
const REQUESTS = 'src/manager/membership/requests.ts';
const RECONCILE = 'src/manager/membership/reconcile.ts';
const CHECK_PEER = 'src/manager/peers/check-peer.ts';
const STARTS = 'src/manager/peers/copied-disks.ts';

const founding: readonly Mutant[] = [
  mutant(
    'founds-beside-a-silent-manager',
    'a cluster is founded before all managers have answered, although the silent one may belong to another cluster',
    DECIDE,
    'if (silent.length > 0)',
    'if (silent.length > 1)',
    unit('no cluster is bootstrapped while some manager may remember an existing one'),
  ),
  mutant(
    'founds-before-all-follow',
    'a cluster is founded while another manager has not recorded that it follows the founder',
    DECIDE,
    'return undecided.length === 0\n    ?',
    'return undecided.length <= 1 ?',
    unit('the manager with the smallest name bootstraps the cluster, once all'),
  ),
  mutant(
    'founds-although-a-cluster-is-asked-for',
    'a worker asks for its cluster at an empty manager, which founds another one',
    DECIDE,
    'if (local.requestedCluster !== null)',
    "if (local.requestedCluster === '')",
    unit('no cluster is bootstrapped while some manager may remember an existing one'),
  ),
  mutant(
    'empty-manager-deaf-to-workers',
    'a worker looks for its cluster at an empty manager, which founds another one all the same',
    'src/manager/bootstrap/bootstrap-server.ts',
    'path === WORKER_CONNECT_PATH',
    "path === ''",
    unit(
      'an empty manager bootstraps no new cluster once a worker or client has asked it for an existing one',
    ),
  ),
  mutant(
    'work-before-three-vote',
    'the founder accepts tasks while only its own disk holds them',
    'src/manager/replica/replica.ts',
    'if (minVoters > 0)',
    'if (minVoters > 3)',
    sim('disks', 3, 'founding'),
    unit('a cluster that is being bootstrapped accepts no work until it has three voters'),
  ),
  mutant(
    'recover-keeps-the-old-voters',
    'the new era still needs the votes of the managers that are lost',
    'src/manager/bootstrap/timeline.ts',
    '...plainConfiguration([self])',
    '...plainConfiguration([self, ((self % 3) + 1) as ServerId])',
    unit('recover begins a new timeline, in which the survivor is the only voter'),
  ),
];

const replacing: readonly Mutant[] = [
  mutant(
    'name-taken-from-a-living-holder',
    'an empty disk takes the name of a manager that is alive',
    REQUESTS,
    'if (namesake !== null && hasJoined(namesake)) {',
    'if (namesake !== null && !hasJoined(namesake)) {',
    unit('a joining disk gets one new id'),
  ),
  mutant(
    'name-taken-too-early',
    'an empty disk takes the name of a manager that has only just gone',
    REQUESTS,
    'if (silentMs < replaceAfterMs) {',
    'if (silentMs < 0) {',
    unit('a joining disk gets one new id'),
  ),
  mutant(
    'replaced-with-too-few-voters',
    'a disk is replaced although the remaining voters are not a majority',
    REQUESTS,
    'if (configuration.voters.includes(id) && reachable < majority(configuration.voters.length))',
    'if (configuration.voters.includes(id) && reachable < 1)',
    unit('a joining disk gets one new id'),
  ),
  mutant(
    'counts-on-a-voter-that-lags',
    'a rolling restart continues while the last restarted manager is still copying the state, which blocks all writes',
    REQUESTS,
    'others.filter((id) => health.isCaughtUp(id)',
    'others.filter((id) => health.isReachable(id)',
    unit('requests that would lose the quorum are rejected, with advice'),
  ),
  mutant(
    'server-id-used-again',
    'a new disk reuses the id of a removed one, whose votes and acknowledgements still count',
    REQUESTS,
    'nextId = serverId(book.nextId + 1)',
    'nextId = book.nextId',
    unit('a joining disk gets one new id'),
  ),
  mutant(
    'even-number-of-voters',
    'the second manager becomes a voter at once, so the cluster stalls if either of the two is down',
    RECONCILE,
    'const toNextOdd = result.length % 2 === 0 ? 1 : 2;',
    'const toNextOdd = 1;',
    unit('the number of voters is odd'),
  ),
  mutant(
    'replaced-disk-keeps-its-place',
    'a replaced disk stays in the address book and is admitted again',
    RECONCILE,
    'const remaining = managers.filter(({ id }) => !isReplaced(id));',
    'const remaining = managers;',
    unit('a new disk replaces its predecessor'),
  ),
];

const meeting: readonly Mutant[] = [
  mutant(
    'replaced-server-let-in',
    'a replaced or removed server is treated as a member when it returns',
    CHECK_PEER,
    'if (members.entry(server) === null) {',
    'if (members.entry(server) === null && !wasRemoved(members.book, server)) {',
    unit('a removed server is told so'),
  ),
  mutant(
    'rolled-back-disk-let-in',
    'a disk restored from an old copy votes and acknowledges again',
    STARTS,
    "if (boot.number < known.number) return 'older';",
    "if (boot.number < known.number) return 'ok';",
    sim('disks', 20, 'identity'),
    unit('a disk that was copied or rolled back is rejected, even after'),
  ),
  mutant(
    'copied-disk-let-in',
    'two copies of one disk both vote and acknowledge',
    STARTS,
    "if (haveDiverged(known, boot)) return 'copied';",
    '',
    sim('disks', 20, 'identity'),
    unit('a disk that was copied or rolled back is rejected, even after'),
  ),
  mutant(
    'higher-start-trusted',
    'an old copy of a disk is admitted once it has restarted often enough',
    STARTS,
    "if (known === undefined) return 'ok';",
    "if (known === undefined || boot.number > known.number) return 'ok';",
    sim('disks', 20, 'identity'),
    unit('an old copy of a disk is rejected however often it restarts'),
  ),
  mutant(
    'later-starts-kept-to-itself',
    "a manager learns of a disk's later start from a peer, but still admits an old copy",
    STARTS,
    'const isNewer = known === undefined || boot.number > known.number;',
    'const isNewer = known === undefined;',
    unit(
      'a manager that missed a later start rejects an old copy of the disk once a peer has told it',
    ),
  ),
  mutant(
    'two-copies-stay-connected',
    'two managers learn that they have admitted different copies of one disk, but keep them',
    STARTS,
    'if (!isNewer && !isCopy) continue;',
    'if (!isNewer) continue;',
    unit('two copies of one disk that different managers admitted are both disconnected'),
  ),
  mutant(
    'cursor-of-another-era',
    'a list resumes from a cursor that meant something else before the recovery',
    'src/manager/api/handlers/cursors.ts',
    'const ours = formatTimeline(timeline);',
    "const ours = cursor.split(':', 1)[0] ?? '';",
    unit('a cursor is valid for one timeline only'),
  ),
  mutant(
    'workers-keep-the-new-era-to-themselves',
    'workers do not report the new era to isolated managers of an old era',
    'src/worker/connection/manager-connections.ts',
    'this.#cluster = cluster;',
    '',
    unit('the worker tells every manager its cluster'),
  ),
  mutant(
    'older-era-let-in',
    'a manager from the era before the recovery is treated as a member',
    CHECK_PEER,
    "if (peerIs === 'older')",
    "if (peerIs === 'older' && timeline.number === 0)",
    unit('a removed server is told so'),
  ),
  mutant(
    'newer-era-ignored',
    'a manager learns that its era is over, but keeps running',
    CHECK_PEER,
    "if (peerIs !== 'newer')",
    "if (peerIs !== 'newer' || timeline.number !== 0)",
    unit('a removed server is told so'),
  ),
];

export const IDENTITY: readonly Mutant[] = [...founding, ...replacing, ...meeting];
