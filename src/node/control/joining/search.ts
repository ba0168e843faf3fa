// One round of the search by which a node without a cluster (a newcomer) finds other nodes. This
// file decides which addresses the node asks, and whose answers it trusts.
//
// The node asks its leads: the addresses from its option `join` and from discovery, and those that
// the trusted answers of the last round named. It trusts whoever answers there.
//
// The leads may not be enough: a node that was down while its cluster formed may know no member. So
// the node also asks the nodes that have called it (members keep calling those addresses from their
// own `join` and discovery at which they know no member), and the nodes in the bootstrap record
// (the first members and partition map) that it has accepted, if any. But such an address may
// belong to another cluster by now. So a member that answers there counts only if it is in the
// intended cluster, which is the first of these:
//
// 1. A cluster that one of the leads belongs to.
// 2. A cluster that has admitted this node's data directory, or whose bootstrap record the node
//    knows. For a node that would found a cluster alone, also one that has a member with its id
//    and address: the node has most likely lost its disk.
// 3. If the node lists no address but its own: any cluster that was formed with the same
//    `bootstrapExpect` and `partitions`. Such a node cannot tell whether it was left out of that
//    cluster or is meant to be the first node of another one.

import { must } from '../../../base/assert.ts';
import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import { memberNamed, type Roster } from '../../../cluster/roster.ts';
import type { SystemState } from '../../../cluster/system-state.ts';
import type { Endpoint } from '../../../ports/transport.ts';
import type { Genesis } from '../../shared/index.ts';
import { chosenGenesis, isFoundedTogether } from '../../shared/index.ts';
import type { Heard } from '../gossip/direct-requests.ts';
import { askAll, type Newcomer, noteHint } from './newcomer.ts';

/** The leads: the endpoints at which a round of the search begins. */
export interface Leads {
  /** From the option `join` and from discovery. */
  readonly configured: readonly Endpoint[];
  /** From the answers that counted in the last round. Each round replaces these endpoints. */
  readonly learned: Set<Endpoint>;
}

/**
 * Asks the leads, the nodes that have called, and the members of the record that this node knows.
 *
 * @returns the other nodes, each once, and why listed endpoints did not answer
 * @throws NODE_ID_TAKEN
 */
export async function lookUpAll(
  newcomer: Newcomer,
  { configured, learned }: Leads,
): Promise<{ readonly others: readonly Heard[]; readonly errors: readonly KommanderError[] }> {
  const leads = new Set([...configured, ...learned]);
  const callers = new Set(newcomer.hints);
  newcomer.hints.clear();
  learned.clear();
  const recordEndpoints =
    knownRecord(newcomer)?.members.flatMap((each) => each.endpoint ?? []) ?? [];
  const answers = await askOthers(newcomer, [...leads, ...callers, ...recordEndpoints]);
  const validAnswers = [...answers.values()].filter(
    (each): each is Heard => !isKommanderError(each),
  );
  const listsOthers = configured.some((each) => answers.has(each));
  const intendedCluster = findIntendedCluster(newcomer, validAnswers, { leads, listsOthers });
  const others = new Map<string, Heard>();
  for (const answer of validAnswers) {
    const clusterHash = answer.kind === 'member' ? answer.genesis.recordHash : undefined;
    // Away from the leads, a newcomer counts if it has called this node, and a member if it is in
    // the intended cluster.
    const isTrusted =
      clusterHash === undefined ? callers.has(answer.askedAt) : clusterHash === intendedCluster;
    if (!isTrusted && !leads.has(answer.askedAt)) continue;
    if (answer.nodeId === newcomer.settings.nodeId) throw idTaken(answer);
    // Two clusters can have the same hash and the same names, but never the same directories.
    const admission =
      answer.kind === 'member' ? answer.genesis.admissions.get(answer.nodeId) : undefined;
    others.set(`${answer.nodeId} ${clusterHash} ${admission?.nonce}`, answer);
    for (const hint of answer.endpoints.values()) noteHint(learned, hint);
  }
  newcomer.respondents = new Map([...others.values()].map((each) => [each.nodeId, each.askedAt]));
  // A silent endpoint counts as a further node, unless it belongs to one that is counted already.
  const aliases = new Set([
    ...(newcomer.transport._aliases?.() ?? []),
    ...[...others.values()].flatMap((each) => (each.kind === 'newcomer' ? each.aliases : [])),
  ]);
  const listedAnswers = [...new Set(configured)]
    .filter(
      (each) => !aliases.has(each) || !isKommanderError(answers.get(each), 'TRANSPORT_FAILED'),
    )
    .map((each) => answers.get(each));
  return {
    others: [...others.values()],
    errors: listedAnswers.filter((each) => isKommanderError(each)),
  };
}

function knownRecord({ chosenRecord, acceptor }: Newcomer): SystemState | undefined {
  return chosenRecord ?? acceptor.accepted?.record;
}

/**
 * Asks each endpoint once. The result leaves out this node itself, also under another name of its
 * address.
 */
async function askOthers(
  newcomer: Newcomer,
  candidates: readonly Endpoint[],
): Promise<Map<Endpoint, Heard | KommanderError>> {
  const { endpoint, acceptor } = newcomer;
  const endpoints = [...new Set(candidates)].filter((each) => each !== endpoint);
  const answers = await askAll(newcomer, endpoints, { kind: 'lookup', endpoint });
  const others = new Map<Endpoint, Heard | KommanderError>();
  for (const [at, answer] of answers.entries()) {
    const isNewcomer = !isKommanderError(answer) && answer.kind === 'newcomer';
    if (isNewcomer && answer.acceptor.nonce === acceptor.nonce) continue;
    others.set(must(endpoints[at], 'each answer has its endpoint'), answer);
  }
  return others;
}

/** The hash of the intended cluster's bootstrap record, by the three rules in the header. */
function findIntendedCluster(
  newcomer: Newcomer,
  validAnswers: readonly Heard[],
  { leads, listsOthers }: { readonly leads: ReadonlySet<Endpoint>; readonly listsOthers: boolean },
): string | undefined {
  const members = validAnswers.filter((each) => each.kind === 'member');
  const member =
    members.find(({ askedAt }) => leads.has(askedAt)) ??
    members.find(({ genesis }) => hasTakenPart(newcomer, genesis)) ??
    members.find(({ roster }) => isFormerCluster(newcomer, roster)) ??
    // A node whose options name no other node is a seed: it expects the others to call it.
    members.find(({ genesis }) => !listsOthers && fitsOptions(newcomer, genesis));
  return member?.genesis.recordHash;
}

function hasTakenPart(newcomer: Newcomer, { admissions, recordHash }: Genesis): boolean {
  if (admissions.get(newcomer.settings.nodeId)?.nonce === newcomer.acceptor.nonce) return true;
  const record = knownRecord(newcomer);
  return record !== undefined && chosenGenesis(record).recordHash === recordHash;
}

function isFormerCluster({ settings, endpoint }: Newcomer, roster: Roster): boolean {
  return settings.foundsAlone && memberNamed(roster, settings.nodeId)?.endpoint === endpoint;
}

function fitsOptions({ settings }: Newcomer, genesis: Genesis): boolean {
  return (
    isFoundedTogether(genesis) &&
    genesis.record.members.length === settings.bootstrapExpect &&
    genesis.record.map.entries.size === settings.partitions
  );
}

function idTaken({ nodeId, askedAt: endpoint }: Heard): KommanderError {
  return new KommanderError(
    `the node id "${nodeId}" is taken by the node at ${endpoint}; choose another id, or remove that node first`,
    { code: 'NODE_ID_TAKEN', details: { nodeId, endpoint } },
  );
}
