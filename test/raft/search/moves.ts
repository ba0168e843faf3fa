// The moves by which a history departs from the fair schedule. Scenarios and reports write them as
// text, with numbers for the replicas:
//
//   stall bulk 1 2, stall disk 1    holds back the events of a lane
//   stall side 1 2                  cuts these replicas off from the others
//   resume …, lose …                ends that stall, or all; `lose` drops the held messages
//   drop, duplicate                 loses the due message, or keeps a copy of it for later
//   change 1 +4 ~2 -3               proposes to add a voter, make a learner, and remove a member
//   timeout 1                       ends its election timeout, and the others' trust in the leader
//   disconnect 1                    tells the others that their connections to it are lost
//   transfer 1 2, read 1, write 1   and the other verbs of `Input`

import { must } from '../../../src/base/assert.ts';
import type { ConfChangeKind } from '../../../src/raft/conf-change.ts';
import {
  type Cluster,
  dequeue,
  dueEvent,
  enqueue,
  give,
  holdsBack,
  type Stall,
} from './cluster.ts';
import { channelOf, eventOf, type Input, type Lane } from './replica.ts';
import type { Scenario } from './scenarios.ts';
import { intern } from './values.ts';

/** While an event is due, the ways to disturb it. At rest, the scenario's moves. */
export function departures(cluster: Cluster, { verbs, changes = [] }: Scenario): string[] {
  const due = dueEvent(cluster);
  if (due !== undefined) {
    const { lane, from, to } = due;
    const ofNetwork = [`stall side ${from}`, `stall side ${to}`, 'drop', 'duplicate'];
    return [`stall ${lane} ${from} ${to}`, ...(from === to ? [] : ofNetwork)];
  }
  const ofReplicas = cluster.replicas.flatMap(({ raft: { id, role, confState } }) =>
    verbs.flatMap((verb) => {
      if ((role === 'leader' ? followerVerbs : leaderVerbs).includes(verb)) return [];
      if (verb === 'change') return changes.map((change) => `change ${id} ${change}`);
      if (verb === 'transfer') return confState.voters.map((to) => `transfer ${id} ${to}`);
      return `${verb} ${id}`;
    }),
  );
  const ends = cluster.stalls.flatMap(({ name }) => [`resume ${name}`, `lose ${name}`]);
  return [...ends, ...ofReplicas];
}

const leaderVerbs = ['write', 'tick', 'resign', 'change', 'transfer'];
const followerVerbs = ['timeout', 'repeat'];

export function move(cluster: Cluster, text: string): void {
  const [verb = '', ...words] = text.split(' ');
  if (verb === 'stall') {
    const stalls = new Set([...cluster.stalls, stallOf(words)]);
    cluster.stalls = [...stalls].sort((one, other) => (one.name < other.name ? -1 : 1));
  } else if (verb === 'resume' || verb === 'lose') {
    const ended = words.length === 0 ? cluster.stalls : [stallOf(words)];
    cluster.stalls = cluster.stalls.filter((stall) => !ended.includes(stall));
    if (verb === 'lose')
      cluster.events = cluster.events.filter(
        (event) => event.from === event.to || !ended.some((stall) => holdsBack(stall, event)),
      );
  } else if (verb === 'drop' || verb === 'duplicate') {
    const due = must(dueEvent(cluster), 'a message is due');
    if (verb === 'drop') return dequeue(cluster, due);
    enqueue(cluster, eventOf('late', due));
    move(cluster, `stall late ${due.from} ${due.to}`);
  } else {
    moveReplica(cluster, verb, words);
  }
}

function moveReplica(cluster: Cluster, verb: string, [first, ...words]: string[]): void {
  const id = Number(first);
  const giveOthers = (input: Input): void => {
    for (const { raft } of cluster.replicas) if (raft.id !== id) give(cluster, raft.id, input);
  };
  if (verb === 'disconnect') return giveOthers({ verb: 'unreachable', peer: id });
  if (verb === 'read') return give(cluster, id, { verb, index: cluster.past.committed.length });
  if (verb === 'transfer') return give(cluster, id, { verb, peer: Number(words[0]) });
  if (verb === 'change') {
    const changes = words.map((word) => ({
      kind: '+~-'.indexOf(word.charAt(0)) as ConfChangeKind,
      replica: Number(word.slice(1)),
    }));
    return give(cluster, id, { verb, changes });
  }
  if (verb === 'timeout') giveOthers({ verb: 'silence' });
  if (verb === 'crash')
    cluster.events = cluster.events.filter(({ from, to }) => from !== id || to !== id);
  give(cluster, id, { verb } as Input);
}

function stallOf([kind, ...words]: string[]): Stall {
  const ids = words.map(Number);
  if (kind === 'side') {
    const sideBits = ids.reduce((bits, id) => bits | (1 << id), 0);
    return intern({ name: `side ${ids.join(' ')}`, channel: undefined, sideBits });
  }
  const [from = 0, to = from] = ids;
  const channel = channelOf(kind as Lane, from, to);
  return intern({ name: `${kind} ${from} ${to}`, channel, sideBits: 0 });
}
