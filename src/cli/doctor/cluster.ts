// Part of `kommander doctor`: checks whether the cluster that the peers describe would accept a
// node with these options and this directory. In a peer's answer, `roster` is the current
// membership, and `genesis` is the bootstrap record (the first members and partition map).

import { listed, twoVotersAdvice, twoVotersText } from '../../base/wording.ts';
import type { Heard, MemberAnswer, NewcomerAnswer } from '../../offline/index.ts';
import { clusterOptionsOf } from '../../server/options/cluster.ts';
import { memberItems } from '../../server/options/discovery.ts';
import type { ServeOptions } from '../../server/options/serve.ts';
import { idsOf } from '../../server/options/values.ts';
import { type Check, failed, ok, unchecked, warning } from './check.ts';

/** @param isNew whether the node has no data yet */
export function judgeCluster(
  options: ServeOptions,
  answers: readonly Heard[],
  isNew: boolean,
): Check {
  const members = answers.filter((answer) => answer.kind === 'member');
  const [newest] = members.sort((a, b) => b.roster.version - a.roster.version);
  const other = members.find(({ genesis }) => genesis.recordHash !== newest?.genesis.recordHash);
  if (other !== undefined) {
    const found = `${newest?.nodeId} and ${other.nodeId} belong to different clusters`;
    return failed(
      'cluster',
      found,
      'Check the addresses, and compare --members and --partitions of the two.',
    );
  }
  const answer = newest ?? answers[0];
  if (answer === undefined) return unchecked('cluster', 'no other node described it');
  const peerOptions =
    answer.kind === 'member' ? optionsOfFormedCluster(answer) : optionsOfFormingCluster(answer);
  for (const [flag, localValue] of Object.entries(localOptionsOf(options, isNew))) {
    if (localValue === undefined || (peerOptions[flag] ?? localValue) === localValue) continue;
    const found = `${flag} is ${localValue} here, but ${answer.nodeId} began with ${peerOptions[flag]}`;
    return failed(
      'cluster',
      found,
      'Give all first members the same value. A node that comes later needs only --join.',
    );
  }
  return newest?.genesis.isComplete
    ? judgeMembership(options, newest, isNew)
    : ok('cluster', `${answer.nodeId} has no cluster yet, and its options agree`);
}

/**
 * Warns if partitions would have exactly two voters, which tolerate no failure. Used for a node
 * that is not running. A peer's member list is more recent than the options, which only describe a
 * new cluster.
 */
export function judgeSize(
  options: ServeOptions,
  answers: readonly Heard[],
  isNew: boolean,
): Check[] {
  const { nodeId, members, bootstrapExpect, replicationFactor } = options;
  const roster = answers.find((answer) => answer.kind === 'member')?.roster;
  const ids = roster && new Set([nodeId, ...roster.members.map((member) => member.nodeId)]);
  const firstCount = members === undefined ? bootstrapExpect : idsOf(members).length;
  const nodeCount = ids?.size ?? (isNew ? firstCount : undefined);
  if (nodeCount !== 2 && !(isNew && replicationFactor === 2)) return [];
  const subject =
    nodeCount === 2 ? 'two nodes make at most' : '--replication-factor gives partitions';
  return [warning('cluster', twoVotersText(subject), twoVotersAdvice)];
}

/** The options that have to agree, by flag; undefined where any value will do. */
type ClusterWideOptions = Readonly<Record<string, string | number | undefined>>;

function localOptionsOf(options: ServeOptions, isNew: boolean): ClusterWideOptions {
  const { members, keyRouting, bootstrapExpect } = options;
  return {
    // Compared only for a new node. Later the list may differ, because nodes move, join and leave.
    '--members': isNew && members ? memberItems(members).toSorted().join() : undefined,
    '--partitions': clusterOptionsOf(options).partitions,
    '--key-routing': keyRouting ?? (isNew && members ? 'key' : undefined),
    '--bootstrap-expect': bootstrapExpect,
  };
}

function optionsOfFormedCluster({ genesis: { record } }: MemberAnswer): ClusterWideOptions {
  const list = record.members.map(({ nodeId, endpoint }) =>
    endpoint === undefined ? nodeId : `${nodeId}=${endpoint}`,
  );
  return {
    '--members': list.sort().join(),
    // Not compared if the first map has named state machines, as after a restore. A starting node
    // accepts any number then, too.
    '--partitions': record.map.machines.length === 0 ? record.map.entries.size : undefined,
    '--key-routing': record.map.keyRouting,
  };
}

function optionsOfFormingCluster({
  expectedCount,
  partitionCount,
  keyRouting,
}: NewcomerAnswer): ClusterWideOptions {
  if (expectedCount === 0) return {};
  return {
    '--bootstrap-expect': expectedCount,
    '--partitions': partitionCount,
    '--key-routing': keyRouting,
  };
}

function judgeMembership(
  { nodeId, members }: ServeOptions,
  { roster }: MemberAnswer,
  isNew: boolean,
): Check {
  const ids = roster.members.map((member) => member.nodeId);
  const cluster = `the cluster of ${listed(ids)}`;
  if (ids.includes(nodeId)) {
    if (!isNew) return ok('cluster', `${nodeId} is a member of ${cluster}`);
    return failed(
      'cluster',
      `${nodeId} is a member already, but has no data here: it will be refused`,
      `Mount its volume. If the data is gone, start it and run \`kommander members readmit ${nodeId}\` at another node. A new node needs another --node-id.`,
    );
  }
  const step =
    'A node that was removed returns with an empty directory, and --join instead of --members.';
  if (members !== undefined)
    return failed('cluster', `${nodeId} is not a member of ${cluster}`, step);
  if (isNew) return ok('cluster', `${nodeId} will ask to join ${cluster}`);
  return warning('cluster', `${nodeId} has run before, but is not a member of ${cluster}`, step);
}
