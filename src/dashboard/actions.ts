// The operator's actions in the dashboard (move a leader, split, add or remove a node, back up), as
// data: what to choose, the plan, and the request that carries it out. The node decides what is
// safe.

import type { StepsJson } from '../http/operators/json/members.ts';
import type { BalanceJson, ChangeJson } from '../http/operators/json/partitions.ts';
import type { ClusterOverview, Explanation } from '../index.ts';
import { archiveBytesMax, archiveOf } from './backup-archive.ts';
import { machinesOf } from './machines.ts';
import { fetchJson, Refusal, send } from './requests.ts';
import type { Tone } from './verdict.ts';
import { formatBytes, formatIdRanges, formatInteger, pluralize } from './words.ts';

export interface Action {
  readonly title: string;
  /** On the button that confirms the plan. */
  readonly buttonLabel: string;
  readonly introduction?: string;
  readonly choice?: {
    readonly label: string;
    readonly candidates: (cluster: ClusterOverview) => readonly string[];
    readonly emptyText: string;
  };
  /** The text that has to be typed, for what cannot be undone. */
  readonly confirmationText?: string;
  /** The action is read-only, so a failure cannot leave a partial change. */
  readonly changesNothing?: true;
  /** Makes the plan, and changes nothing. */
  plan(signal: AbortSignal, nodeId: string): Promise<Plan>;
}

export interface Plan {
  /** Replaces the title of the action. */
  readonly title?: string;
  /** The plan is for the items that it has listed, so it is not made again at the confirmation. */
  readonly isFixed?: true;
  readonly steps: readonly string[];
  readonly table?: readonly (readonly string[])[];
  readonly cautions?: readonly string[];
  /** @returns what has happened */
  run(signal: AbortSignal, onProgress: (text: string) => void): Promise<string | ActionOutcome>;
}

/** The result of an action on many items whose outcomes differ, grouped by outcome. */
export interface ActionOutcome {
  readonly tone: Tone;
  readonly message: string;
  readonly parts: readonly {
    readonly title: string;
    readonly count: number;
    /** The first few of the `count` items. */
    readonly entries: readonly {
      readonly name: string;
      readonly href: string | undefined;
      readonly reason: string | undefined;
    }[];
  }[];
}

export function moveLeader(partitionId: number): Action {
  return {
    title: `Move the leader of partition ${partitionId}`,
    buttonLabel: 'Move the leader',
    choice: {
      label: 'New leader',
      emptyText: 'No other voter is connected.',
      candidates(cluster) {
        const { voters = [], leader } =
          cluster.partitions.find((each) => each.partitionId === partitionId) ?? {};
        return connected(cluster).filter((nodeId) => voters.includes(nodeId) && nodeId !== leader);
      },
    },
    async plan(signal, to) {
      const { partition } = await fetchJson<Explanation>(`explain?partition=${partitionId}`, {
        signal,
      });
      const leader = partition?.replicas.find(({ role }) => role === 'leader')?.nodeId;
      if (leader === undefined) throw new Error('the partition has no leader that could hand over');
      return {
        steps: [
          `Node ${leader}, which leads now, brings node ${to} up to date.`,
          `Node ${to} is elected at once. Writes pause for that moment.`,
          'If the balancer is on, it may move the leader again later.',
        ],
        async run(signal) {
          await fetchJson(`partitions/${partitionId}/transfer`, { body: { to }, signal });
          return `Node ${to} leads partition ${partitionId}.`;
        },
      };
    },
  };
}

/**
 * Why the node refuses to plan a split. Undefined if it does not, or if no answer comes: the
 * dialog asks again anyway.
 */
export async function obstacleToSplit(
  partitionId: number,
  signal: AbortSignal,
): Promise<string | undefined> {
  try {
    await fetchJson(`partitions/${partitionId}/split`, { body: { plan: true }, signal });
    return undefined;
  } catch (error) {
    if (!(error instanceof Refusal)) return undefined;
    const hasReason = error.code === 'PARTITION_REFUSED' || error.code === 'PARTITION_BUSY';
    return hasReason ? String(error.reason) : error.message;
  }
}

export function split(partitionId: number): Action {
  const path = `partitions/${partitionId}/split`;
  return {
    title: `Split partition ${partitionId}`,
    buttonLabel: 'Split',
    async plan(signal) {
      const { partition, partitions, voters } = await fetchJson<ChangeJson>(path, {
        body: { plan: true },
        signal,
      });
      const at = partitions.find((each) => each.partition === partition)?.range?.fromHash;
      const rows = partitions.flatMap(({ partition: id, range }) =>
        range
          ? [[String(id), formatInteger(range.fromHash), formatInteger(range.endHash - 1)]]
          : [],
      );
      return {
        steps: [
          `Partition ${partition} is created on ${voters.join(', ')}.`,
          `It takes the upper half of the hashes of partition ${partitionId}. Writes pause briefly.`,
        ],
        table: [['Partition', 'First hash', 'Last hash'], ...rows],
        async run(signal) {
          const made = await fetchJson<ChangeJson>(path, { body: { at }, signal });
          return `Partition ${partitionId} is split. The new half is partition ${made.partition}.`;
        },
      };
    },
  };
}

export function addNode(cluster: ClusterOverview): Action {
  return {
    title: 'Add a node',
    buttonLabel: 'Add the node',
    introduction: startInstructions(cluster),
    choice: {
      label: 'Node without a vote',
      emptyText: 'Waiting for a node to join…',
      candidates: (cluster) =>
        connected(cluster).filter((nodeId) => !cluster.partitions[0]?.voters.includes(nodeId)),
    },
    async plan(signal, nodeId) {
      const { replicationFactor, state } = await fetchJson<BalanceJson>('balance', { signal });
      const isEverywhere = replicationFactor === 0;
      const body = { members: { [nodeId]: 'voter' }, ...(!isEverywhere && { partitions: [0] }) };
      const { steps } = await fetchJson<StepsJson>('members', {
        body: { ...body, plan: true },
        signal,
      });
      const isWaiting = !isEverywhere && (state === 'off' || state === 'paused');
      return {
        steps: [
          `Node ${nodeId} copies ${isEverywhere ? 'each partition' : 'the system partition'}.`,
          'It gets its vote when it has caught up. Reads and writes continue.',
          ...(isEverywhere
            ? []
            : ['The balancer then gives it its share of the other partitions.']),
        ],
        table: stepsTable(steps),
        cautions: isWaiting ? [`The balancer is ${state} now.`] : [],
        async run(signal) {
          await fetchJson('members', { body, signal });
          return `Node ${nodeId} is a voter.`;
        },
      };
    },
  };
}

/** Without a module, `kommander serve` runs the key-value store, and could not serve a service. */
function startInstructions(cluster: ClusterOverview): string {
  const { nodes, services = [] } = cluster;
  const join = nodes
    .flatMap(({ endpoint, report }) => (report && endpoint) ?? [])
    .slice(0, 3)
    .join();
  const machines = machinesOf(cluster);
  const names = machines.filter((name) => name !== '');
  const needsModule = services.length > 0 || !machines.includes('');
  const exported = names.length > 0 ? ` (${names.join(', ')})` : '';
  return [
    'Start it with the code and the security options of the others. It joins without a role, and appears below.',
    ...(needsModule ? [`FILE is the module that exports their services${exported}.`] : []),
    `\`kommander serve ${needsModule ? 'FILE ' : ''}--node-id ID --data DIR --listen HOST:PORT --join ${join} --join-as none\``,
    'If the others run in a program of yours, start that program instead, with these addresses in the option “join”, and “joinAs” set to “none”.',
  ].join(' ');
}

export function removeNode(cluster: ClusterOverview, nodeId: string): Action {
  const body = { members: { [nodeId]: 'removed' } };
  return {
    title: `Remove node ${nodeId}`,
    buttonLabel: 'Remove the node',
    confirmationText: nodeId,
    async plan(signal) {
      const { steps } = await fetchJson<StepsJson>('members', {
        body: { ...body, plan: true },
        signal,
      });
      const live = connected(await fetchJson<ClusterOverview>('cluster', { signal }));
      // The partitions whose final voters would lose their quorum with one more failure.
      const fragile = [
        ...new Map(steps.map(({ partition, voters }) => [partition, voters])).values(),
      ].filter(
        (voters) => voters.filter((voter) => live.includes(voter)).length - 1 <= voters.length / 2,
      );
      return {
        steps: [
          `Node ${nodeId} gives up its replicas. Point its clients to other nodes first.`,
          'It leaves permanently and exits. It can join again only with an empty directory.',
        ],
        table: stepsTable(steps),
        cautions: [
          ...(fragile.length > 0
            ? [`Afterwards, one more failure can stop ${pluralize(fragile.length, 'partition')}.`]
            : []),
          ...(nodeId === cluster.nodeId
            ? ['This node serves the page that you are looking at.']
            : []),
        ],
        async run(signal) {
          await fetchJson('members', { body, signal });
          return `Node ${nodeId} has left the cluster.`;
        },
      };
    },
  };
}

export function backUp({ nodeId, partitions, clusterId = '' }: ClusterOverview): Action {
  const plan: Plan = {
    steps: [
      `Node ${nodeId} copies all ${formatInteger(partitions.length)} partitions. Reads and writes continue.`,
      'When the copy is complete, your browser saves it as a tar file. It is not encrypted.',
    ],
    cautions: [`For more than ${formatBytes(archiveBytesMax)}, use \`kommander backup\`.`],
    async run(signal, onProgress) {
      const response = await send('backup', { body: {}, signal });
      const time = new Date(response.headers.get('date') ?? 0);
      const name = `kommander-${clusterId.slice(0, 8)}-${time.toISOString().replace(/[-:]|\.\d+/g, '')}`;
      const onBytes = (bytes: number): void => onProgress(`${formatBytes(bytes)} received…`);
      const archive = await archiveOf(response, { name, time, onBytes });
      const href = URL.createObjectURL(archive);
      Object.assign(document.createElement('a'), { href, download: `${name}.tar` }).click();
      signal.addEventListener('abort', () => URL.revokeObjectURL(href));
      return `The backup is complete: \`${name}.tar\`, ${formatBytes(archive.size)}. Unpack it for \`kommander restore\`.`;
    },
  };
  return {
    title: 'Back up the cluster',
    buttonLabel: 'Back up',
    changesNothing: true,
    plan: () => Promise.resolve(plan),
  };
}

function connected({ nodes }: ClusterOverview): string[] {
  return nodes.flatMap(({ nodeId, absence }) => (absence === 'not-connected' ? [] : [nodeId]));
}

/**
 * One row for all partitions in which a step is the same. After an interrupted change, some have
 * fewer steps left than others, so the rows are ordered by the number of steps that follow.
 */
function stepsTable(steps: StepsJson['steps']): string[][] {
  const verbs = { addVoter: 'votes', addLearner: 'copies', remove: 'leaves' };
  const ordered = [...Map.groupBy(steps, ({ partition }) => partition).values()]
    .flatMap((own) => own.map((step, at) => ({ ...step, leftCount: own.length - at })))
    .sort((one, other) => other.leftCount - one.leftCount);
  const groups = Map.groupBy(
    ordered,
    ({ changes, voters, leftCount }) =>
      `${changes.map(({ kind, node }) => `${node} ${verbs[kind]}`).join(', ')}\n${voters.join(', ')}\n${leftCount}`,
  );
  const rows = [...groups].map(([cells, group]) => [
    formatIdRanges(group.map(({ partition }) => partition)),
    ...cells.split('\n', 2),
  ]);
  return [['Partitions', 'Step', 'Voters then'], ...rows];
}
