/*
 * The scheduler's index of the ready nodes. Suppose that a task needs 4 cores and the label
 * `disk=ssd`, and the cluster has 5,000 nodes. The search narrows them down in two steps:
 *
 * 1. Nodes that suit the same tasks, apart from their size, form a *group* (node-group.ts). The
 *    task's *scope* caches the groups that suit it. If the task can use only a few specific nodes,
 *    the scope lists those *pinned* nodes instead.
 * 2. Each group is a tree that knows the most free CPU, memory and slots in every subtree, so the
 *    search skips the subtrees that have no node with 4 free cores.
 *
 * A task is either spread, and takes the emptiest node, or *packed* onto a full node (packing.ts).
 */

import { pickFields } from '../../cluster/codec/fields.ts';
import { isPausedFor } from '../../cluster/queries/nodes/avoidance.ts';
import type { NodeEntry, NodeLoad, Requirements } from '../../cluster/state/entries.ts';
import {
  findNodes,
  indexedPairs,
  narrowestSelector,
  selectNode,
} from '../../cluster/state/nodes/label-index.ts';
import {
  addLoad,
  addUsage,
  canEverFit,
  canPlace,
  copyLoad,
  countDevices,
  createLoad,
  hasReleased,
  isSuitable,
} from '../../cluster/state/nodes/placement.ts';
import { requirementsKey, sameRequirements } from '../../cluster/state/queues/waiting-tasks.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { NODE_ID_LABEL, type NodeId } from '../../model/ids.ts';
import { NODE_SPEC } from '../../model/node.ts';
import { type Constraint, NO_DEVICES } from '../../model/task.ts';
import { isJob } from '../../model/tasks/kind.ts';
import { toRunKind } from '../../model/worker-features.ts';
import { Branch } from './max-tree.ts';
import {
  CPU,
  createValues,
  FIRST_KIND,
  type IndexedNode,
  isEmptier,
  MEMORY,
  type NodeBranch,
  NodeGroup,
  type NodeValues,
  OPENED_AT,
  SLOTS,
  TOTAL_CPU,
  TOTAL_MEMORY,
  TOTAL_SLOTS,
} from './node-group.ts';
import { isPacked, Packing } from './packing.ts';

/**
 * If a label has more values than this, as a host name does, nodes are grouped only by whether they
 * have the label, and not by its value.
 */
const MAX_GROUPING_VALUES = 32;
/**
 * If a constraint on such a label selects at most this many nodes, those nodes are checked one by
 * one.
 */
const MAX_PINNED_NODES = 256;
/**
 * The search for a node on which CPU and memory stay balanced gives up after this many nodes. A
 * longer search gains little, and leaves fewer nodes empty.
 */
const MAX_UNBALANCED_NODES = 4;
const MAX_CACHED_SCOPES = 4096;
/** Selects no node, for a task whose volume does not exist. */
const NO_NODE = '' as NodeId;
/** Differs from every NodeIndex.version, so a cached result with this version is computed again. */
export const NO_VERSION = -1;

/** The capacity that a node has gained since it was last read. */
type Gain = 'nothing' | 'slots' | 'anything';
/** A search can skip the nodes on which a task would leave devices unusable (packing.ts). */
type SearchMode = 'anyFit' | 'keepDevicesUsable';

/** Where to look for nodes, for all requirements that differ only in CPU and memory. */
export interface Scope {
  readonly key: string;
  /** The requirements, with CPU and memory set to 0. */
  readonly requirements: Requirements;
  /** The NodeIndex.version for which the fields below hold. */
  version: number;
  groups: readonly NodeGroup[];
  /**
   * The nodes that are checked one by one instead of through a group. Each node is a tree of its
   * own.
   */
  pinned: readonly NodeBranch[];
  /** The known results of `shareNode` for this scope and others. */
  shares: WeakMap<Scope, boolean> | null;
}

/** What a search asks of a node. */
export interface NodeQuery {
  readonly scope: Scope;
  readonly requirements: Requirements;
  /**
   * The search considers only nodes that gained capacity after this value of NodeIndex.clock. With
   * 0, it considers all nodes.
   */
  readonly since: number;
  /** A further test that a node must pass, or null if there is none. */
  readonly accepts: ((node: NodeEntry) => boolean) | null;
}

/**
 * Finds nodes without a scan. It only narrows the search: every node that it returns has passed the
 * checks of state/nodes/placement.ts. PERF: a search takes O(groups x log nodes), a change O(log
 * nodes).
 */
export class NodeIndex {
  /** Increases whenever a node gains capacity. */
  clock = 0;
  /** Increases whenever a node changes in anything but its load. */
  version = 0;
  /** How many subtrees all searches have looked at. */
  visits = 0;
  readonly packing = new Packing<Scope>((scope) => this.#resolve(scope).groups);
  readonly #state: ClusterState;
  readonly #isConnected: (node: NodeId) => boolean;
  /** The nodes that take no other jobs, because a task must run there alone. */
  readonly #quarantined: ReadonlySet<NodeEntry>;
  readonly #nodes = new Map<NodeEntry, IndexedNode>();
  readonly #groups = new Map<string, NodeGroup>();
  /**
   * The labels that constraints have named. For each label, this says whether nodes are grouped by
   * its value or only by its presence.
   */
  readonly #labels = new Map<string, 'value' | 'presence'>();
  readonly #scopes = new Map<string, Scope>();
  /** PERF: consecutive tasks usually have the same scope, which saves computing its key. */
  #latestScope: Scope | null = null;

  constructor(
    state: ClusterState,
    isConnected: (node: NodeId) => boolean,
    quarantined: ReadonlySet<NodeEntry>,
  ) {
    this.#quarantined = quarantined;
    this.#state = state;
    this.#isConnected = isConnected;
  }

  get(node: NodeEntry): IndexedNode | undefined {
    return this.#nodes.get(node);
  }

  get hasFreeSlots(): boolean {
    for (const { free } of this.#groups.values()) {
      if (free.slots > 0) return true;
    }
    return false;
  }

  /**
   * Reads a node again, and adds `inFlight`, the effect of batches that are not yet applied, to its
   * load. A node that `isClosed` stays in the index, but takes no task. Returns what capacity the
   * node has gained. A ready node that `isReopened` counts as having gained anything.
   */
  update(node: NodeEntry, inFlight: NodeLoad | null, isClosed: boolean, isReopened: boolean): Gain {
    const isReady =
      node.state === 'ready' && !node.paused && this.#state.nodes.get(node.id) === node;
    const known = this.#nodes.get(node);
    if (known !== undefined && (!isReady || known.session !== node.session)) this.#delete(known);
    if (!isReady) return 'nothing';

    const indexed = this.#nodes.get(node) ?? this.#add(node);
    const before = indexed.load;
    const load = copyLoad(node);
    if (inFlight !== null) addLoad(load, inFlight);

    const hasChanged = indexed.revision !== node.revision;
    const mayAcceptOtherTasks = isReopened || hasChanged || indexed.isClosed !== isClosed;
    const gain = mayAcceptOtherTasks ? 'anything' : findGain(indexed, load);
    // With the loads in reverse order, `hasReleased` tells whether the node uses more than before.
    const isUnchanged =
      gain === 'nothing' && load.used.slots === before.used.slots && !hasReleased(load, before);
    if (isUnchanged) return gain;

    if (hasChanged) this.version++;
    if (gain !== 'nothing') indexed.openedAt = ++this.clock;
    indexed.load = load;
    indexed.kept = node.kept;
    indexed.revision = node.revision;
    indexed.isClosed = isClosed;
    indexed.group.update(indexed);
    return gain;
  }

  /** Counts a task that the current plan puts on the node. */
  allocate(indexed: IndexedNode, requirements: Requirements): void {
    addUsage(indexed.load, requirements, 1);
    indexed.group.update(indexed);
    this.packing.recordStart(requirements);
  }

  /** Searches leave out a reserved node. */
  setReserved(indexed: IndexedNode, isReserved: boolean): void {
    indexed.isReserved = isReserved;
    if (!isReserved) indexed.openedAt = ++this.clock;
    // The node may have left the index, or registered again, while it was reserved.
    if (this.#nodes.get(indexed.node) === indexed) indexed.group.update(indexed);
  }

  scopeOf(full: Requirements): Scope {
    const { cpuMillis, memoryMiB, slots } = full.options.resources;
    const requirements =
      cpuMillis === 0 && memoryMiB === 0
        ? full
        : withResources(full, { cpuMillis: 0, memoryMiB: 0, slots });

    if (
      this.#latestScope !== null &&
      sameRequirements(this.#latestScope.requirements, requirements)
    )
      return this.#latestScope;

    const key = requirementsKey(requirements);
    if (this.#scopes.size >= MAX_CACHED_SCOPES) this.#scopes.clear();
    this.#latestScope = this.#scopes.get(key) ?? {
      key,
      requirements: withResources(requirements, requirements.options.resources),
      version: NO_VERSION,
      groups: [],
      pinned: [],
      shares: null,
    };
    this.#scopes.set(key, this.#latestScope);
    return this.#latestScope;
  }

  /** Whether a quarantine keeps such a task off the node. A quarantine never delays a service. */
  isQuarantinedFor(node: NodeEntry, { options }: Requirements): boolean {
    return this.#quarantined.size > 0 && this.#quarantined.has(node) && isJob(options);
  }

  /** Whether the node can take the task now, if no reservation is in the way. */
  fits({ node, load, isClosed }: IndexedNode, { requirements, accepts }: NodeQuery): boolean {
    return (
      !isClosed &&
      !this.isQuarantinedFor(node, requirements) &&
      canPlace(node, requirements, load) &&
      this.#isConnected(node.id) &&
      !isPausedFor(this.#state, requirements, node) &&
      (accepts === null || accepts(node))
    );
  }

  /** The best unreserved node that can take the task now, or null. */
  findBest(query: NodeQuery): IndexedNode | null {
    const { requirements } = query;
    const packs = isPacked(requirements);
    if (packs) this.packing.refresh(this.#groups, this.version);

    const { groups, pinned } = this.#resolve(query.scope);
    let best: IndexedNode | null = null;
    // Each group, and then each pinned node, is one tree. The first fit in a tree is its best node.
    for (let i = 0; i < groups.length + pinned.length; i++) {
      const root =
        i < groups.length
          ? rootOf(groups[i] as NodeGroup, packs)
          : (pinned[i - groups.length] as NodeBranch);
      let found = this.#findFirst(root, query, 'anyFit');
      if (found === null) continue;
      // A task *strands* a resource if it leaves, for example, free memory but no CPU to go with
      // it.
      if (packs && this.packing.strands(found, requirements))
        found = this.#findUnstranded(root, query) ?? found;

      if (best === null || this.#isBetter(found, best, requirements, packs)) best = found;
    }
    return best;
  }

  #isBetter(a: IndexedNode, b: IndexedNode, requirements: Requirements, packs: boolean): boolean {
    return packs ? this.packing.isBetter(a, b, requirements) : isEmptier(a.values, b.values);
  }

  /**
   * Finds nodes that could run the task if they were empty. Within each group, the emptiest nodes
   * come first.
   */
  findFeasible({ scope, requirements, accepts }: NodeQuery, maxPerGroup: number): IndexedNode[] {
    const { groups, pinned } = this.#resolve(scope);
    const byDevices = requirements.options.devices !== NO_DEVICES;
    const { cpuMillis, memoryMiB, slots } = requirements.options.resources;
    const found: IndexedNode[] = [];

    const visit = (branch: NodeBranch | null, limit: number): void => {
      if (branch === null || found.length >= limit) return;
      this.visits++;
      const { max, item, left, right } = branch;
      const areAllTooSmall =
        cpuMillis > max[TOTAL_CPU] || memoryMiB > max[TOTAL_MEMORY] || slots > max[TOTAL_SLOTS];
      if (areAllTooSmall) return;

      // Only the tree with the fullest nodes first is sorted by devices, so it is read backwards.
      visit(byDevices ? right : left, limit);
      if (found.length >= limit) return;
      if (canEverFit(item.node, requirements) && (accepts?.(item.node) ?? true)) found.push(item);
      visit(byDevices ? left : right, limit);
    };

    for (const group of groups) visit(rootOf(group, byDevices), found.length + maxPerGroup);
    for (const branch of pinned) visit(branch, Number.POSITIVE_INFINITY);
    return found;
  }

  /** Whether any node could run such a task if that node were empty. */
  isFeasible(scope: Scope, requirements: Requirements): boolean {
    return this.findFeasible({ scope, requirements, since: 0, accepts: null }, 1).length > 0;
  }

  /**
   * Whether some node may suit the tasks of both scopes, whatever its size and load. PERF: O(1),
   * except for the first call after a node has joined, left or changed.
   */
  shareNode(a: Scope, b: Scope): boolean {
    // Resolving one scope can split the groups, which outdates the other scope.
    for (const scope of [a, b, a]) this.#resolve(scope);

    a.shares ??= new WeakMap();
    let isShared = a.shares.get(b);
    if (isShared === undefined) {
      const groups = new Set(a.groups);
      isShared =
        b.groups.some((group) => groups.has(group)) ||
        [...a.pinned, ...b.pinned].some(
          ({ item: { node } }) =>
            isSuitable(node, a.requirements) && isSuitable(node, b.requirements),
        );
      a.shares.set(b, isShared);
    }
    return isShared;
  }

  /** Looks at a few nodes for one on which the task would leave no resource unusable. */
  #findUnstranded(root: NodeBranch | null, query: NodeQuery): IndexedNode | null {
    const strands = (node: NodeEntry): boolean =>
      this.packing.strands(this.#nodes.get(node) as IndexedNode, query.requirements);
    let tried = 0;
    const accepts = (node: NodeEntry): boolean => {
      if (query.accepts?.(node) === false) return false;
      if (!strands(node)) return true;
      // After too many tries, accept a node merely to end the search. It is discarded below.
      tried++;
      return tried >= MAX_UNBALANCED_NODES;
    };

    const found = this.#findFirst(root, { ...query, accepts }, 'keepDevicesUsable');
    return tried < MAX_UNBALANCED_NODES ? found : null;
  }

  /** The first node of the subtree, in the tree's order, that can take the task. */
  #findFirst(branch: NodeBranch | null, query: NodeQuery, mode: SearchMode): IndexedNode | null {
    if (branch === null) return null;
    this.visits++;
    const { item } = branch;
    if (!this.#mayFit(branch.max, item.group, query, mode)) return null;

    const earlier = this.#findFirst(branch.left, query, mode);
    if (earlier !== null) return earlier;
    if (this.#mayFit(item.values, item.group, query, mode) && this.fits(item, query)) return item;
    return this.#findFirst(branch.right, query, mode);
  }

  /**
   * A quick test by numbers alone. `free` has the values of one node, or the maxima of a subtree.
   */
  #mayFit(free: NodeValues, { kinds }: NodeGroup, query: NodeQuery, mode: SearchMode): boolean {
    const { resources, devices } = query.requirements.options;
    if (
      free[OPENED_AT] <= query.since ||
      free[SLOTS] < resources.slots ||
      free[CPU] < resources.cpuMillis ||
      free[MEMORY] < resources.memoryMiB
    )
      return false;

    if (devices !== NO_DEVICES) {
      for (let i = 0; i < kinds.length; i++) {
        if ((free[FIRST_KIND + i] as number) < (devices[kinds[i] as string] ?? 0)) return false;
      }
    }
    return mode === 'anyFit' || !this.packing.strandsDevices(free, query.requirements);
  }

  /** Finds the scope's groups or pinned nodes again, if the nodes have changed. */
  #resolve(scope: Scope): Scope {
    if (scope.version === this.version) return scope;

    const { requirements } = scope;
    const { constraints } = requirements.options;
    const { labels } = this.#state;
    for (const { label } of constraints) {
      if (labels.has(label) && label !== NODE_ID_LABEL) this.#groupBy(label);
    }

    const inexact = constraints.filter((constraint) => !this.#isExact(constraint));
    const nodeId = this.#findRequiredNode(requirements);
    const selector =
      nodeId === null ? narrowestSelector(labels, inexact, null) : selectNode(labels, nodeId);

    scope.version = this.version;
    scope.groups = [];
    scope.pinned = [];
    scope.shares = null;

    if (selector !== null && selector.size <= MAX_PINNED_NODES) {
      // Each branch uses the node's own array as its maxima, so they never need an update.
      scope.pinned = findNodes(labels, selector)
        .flatMap((node) => this.#nodes.get(node) ?? [])
        .map((indexed) => new Branch(indexed, indexed.values, indexed.values));
    } else {
      scope.groups = this.#findSuitableGroups(requirements);
    }
    return scope;
  }

  /** A constraint is *exact* if it has the same result for all nodes of a group. */
  #isExact({ label, operator }: Constraint): boolean {
    const valuesDifferInGroup = label === NODE_ID_LABEL || this.#labels.get(label) === 'presence';
    return !valuesDifferInGroup || operator === 'exists' || operator === 'notExists';
  }

  /** The only node on which such a task may run, or null if the task is not tied to a node. */
  #findRequiredNode({ options }: Requirements): NodeId | null {
    // A task must run where its volumes are, so the first volume already decides the node.
    const [volume] = options.volumes;
    if (volume === undefined) return options.pinnedNodeId;
    return this.#state.volumes.byName.get(volume.name)?.nodeId ?? NO_NODE;
  }

  /** Ignores the constraints that are not exact. A search checks those for each node. */
  #findSuitableGroups({ run, options }: Requirements): NodeGroup[] {
    const { devices } = options;
    const constraints = options.constraints.filter((constraint) => this.#isExact(constraint));
    const exact = { run, options: { ...options, constraints } };
    return [...this.#groups.values()].filter(
      ({ sample }) =>
        isSuitable(sample, exact) &&
        Object.entries(devices).every(([kind, count]) => countDevices(sample, kind) >= count),
    );
  }

  /** Splits the node groups by a label. PERF: rebuilds all groups, but at most twice per label. */
  #groupBy(label: string): void {
    const values = this.#state.labels.get(label)?.size ?? 0;
    const by = values > MAX_GROUPING_VALUES ? 'presence' : 'value';
    const current = this.#labels.get(label);
    if (current === by || current === 'presence') return;

    this.#labels.set(label, by);
    this.#groups.clear();
    for (const indexed of this.#nodes.values()) this.#groupOf(indexed.node).add(indexed);
    this.version++;
  }

  /**
   * Finds or creates the node's group. Its key leaves out what would make each node unique, such as
   * the ids of devices, the volumes, and the labels that no constraint has named.
   */
  #groupOf(node: NodeEntry): NodeGroup {
    const labels: Record<string, string> = {};
    for (const [label, value] of Object.entries(node.labels)) {
      if (this.#labels.has(label)) labels[label] = this.#labels.get(label) === 'value' ? value : '';
    }

    const key = JSON.stringify({
      ...pickFields(NODE_SPEC, node),
      queues: node.queues,
      labels,
      devices: Object.entries(node.devices).map(([kind, ids]) => [kind, ids.length]),
      // Group by approximate memory per core, so that packing can choose between node shapes.
      capacity: Math.round(Math.log2(node.capacity.memoryMiB / node.capacity.cpuMillis)),
      instance: undefined,
      metrics: null,
      volumes: null,
    });

    return this.#groups.getOrInsertComputed(key, () => new NodeGroup(key, { ...node, labels }));
  }

  #add(node: NodeEntry): IndexedNode {
    // The new node may take a label beyond MAX_GROUPING_VALUES.
    for (const label in node.labels) {
      if (this.#labels.has(label)) this.#groupBy(label);
    }

    const indexed: IndexedNode = {
      node,
      session: node.session,
      keys: ['', ...indexedPairs(node).map((pair) => pair.join('='))],
      values: createValues(node),
      group: this.#groupOf(node),
      load: createLoad(),
      kept: null,
      // No node has this revision, so `update` goes on to fill in the real values.
      revision: -1,
      openedAt: 0,
      isClosed: true,
      isReserved: false,
    };

    this.#nodes.set(node, indexed);
    indexed.group.add(indexed);
    return indexed;
  }

  #delete(indexed: IndexedNode): void {
    this.#nodes.delete(indexed.node);
    indexed.group.delete(indexed);
    if (indexed.group.size === 0) this.#groups.delete(indexed.group.key);
    this.version++;
  }
}

/** Compares a node's new load with the load that the index has for it. */
function findGain({ node, kept, load: before }: IndexedNode, load: NodeLoad): Gain {
  if (hasReleased(before, load) || kept !== node.kept) return 'anything';
  if (load.used.slots >= before.used.slots) return 'nothing';

  // If the node keeps room for replicas, some of its free slots were not available to other tasks.
  // Their number then does not tell which tasks were blocked.
  return node.kept === null ? 'slots' : 'anything';
}

const rootOf = (group: NodeGroup, fullestFirst: boolean): NodeBranch | null =>
  (fullestFirst ? group.fullestFirst : group.emptiestFirst).root;

/**
 * Copies the requirements with other resources. The copy has no reference to the task or its input,
 * so it does not keep them in memory.
 */
export const withResources = (
  task: Requirements,
  resources: Requirements['options']['resources'],
): Requirements => ({
  run: toRunKind(task.run),
  options: {
    queue: task.options.queue,
    kind: task.options.kind,
    serviceId: task.options.serviceId,
    application: task.options.application,
    pinnedNodeId: task.options.pinnedNodeId,
    resources,
    constraints: task.options.constraints,
    devices: task.options.devices,
    secrets: task.options.secrets,
    volumes: task.options.volumes,
    placement: task.options.placement,
  },
});
