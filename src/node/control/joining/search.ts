// Decides which endpoints a joining node asks, and whose answers it trusts. An address may be
// reused by another cluster. So a member that was not found through the node's own options is
// trusted only if its cluster is likely the intended one.
//
// A node that was down when its cluster formed may know no member. So it also asks the endpoints in
// the bootstrap record (the initial members and partition map) that it has accepted, and those of
// nodes that have called it; the members keep calling the addresses from `join` and discovery that
// no member has. Any of these addresses may now belong to another cluster. So the node prefers the
// cluster to which its own `join` or discovery leads, and then one that has admitted its directory
// or whose record it knows. A node that lists only its own address cannot tell whether it was left
// out or is the first of another cluster, and joins any that was formed with the same
// `bootstrapExpect` and `partitions`.

import { must } from '../../../base/assert.ts';
import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import type { SystemState } from '../../../cluster/system-state.ts';
import type { Endpoint } from '../../../ports/transport.ts';
import type { Genesis } from '../../shared/index.ts';
import { chosenGenesis, isFoundedTogether } from '../../shared/index.ts';
import type { Heard } from '../gossip/direct-requests.ts';
import { askAll, type Newcomer, noteHint } from './newcomer.ts';

/** The leads: the endpoints at which a round of the search begins. */
export interface Leads {
  /** From the option `join` and from discovery. */
  readonly listed: readonly Endpoint[];
  /** From the answers that counted in the last round. Each round replaces these endpoints. */
  readonly named: Set<Endpoint>;
}

/**
 * Asks the leads, the nodes that have called, and the members of the record that this node knows.
 *
 * @returns the other nodes, each once, and why listed endpoints did not answer
 * @throws NODE_ID_TAKEN
 */
export async function lookUpAll(
  newcomer: Newcomer,
  { listed, named }: Leads,
): Promise<{ readonly others: readonly Heard[]; readonly errors: readonly KommanderError[] }> {
  const leads = new Set([...listed, ...named]);
  const callers = new Set(newcomer.hints);
  newcomer.hints.clear();
  named.clear();
  const recordEndpoints =
    knownRecord(newcomer)?.members.flatMap((each) => each.endpoint ?? []) ?? [];
  const answers = await askOthers(newcomer, [...leads, ...callers, ...recordEndpoints]);
  const validAnswers = [...answers.values()].filter(
    (each): each is Heard => !isKommanderError(each),
  );
  const listsOthers = listed.some((each) => answers.has(each));
  const intendedCluster = findIntendedCluster(newcomer, validAnswers, { leads, listsOthers });
  const others = new Map<string, Heard>();
  for (const answer of validAnswers) {
    const cluster = answer.kind === 'member' ? answer.genesis.recordHash : undefined;
    const isWelcome =
      cluster === undefined ? callers.has(answer.askedAt) : cluster === intendedCluster;
    if (!isWelcome && !leads.has(answer.askedAt)) continue;
    if (answer.nodeId === newcomer.settings.nodeId) throw idTaken(answer);
    others.set(`${answer.nodeId} ${cluster}`, answer);
    for (const hint of answer.endpoints.values()) noteHint(named, hint);
  }
  newcomer.reached = new Map([...others.values()].map((each) => [each.nodeId, each.askedAt]));
  const listedAnswers = [...new Set(listed)].map((each) => answers.get(each));
  return {
    others: [...others.values()],
    errors: listedAnswers.filter((each) => isKommanderError(each)),
  };
}

function knownRecord({ chosen, acceptor }: Newcomer): SystemState | undefined {
  return chosen ?? acceptor.accepted?.record;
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

/** The record hash of the cluster with the best evidence, if any has some. */
function findIntendedCluster(
  newcomer: Newcomer,
  validAnswers: readonly Heard[],
  { leads, listsOthers }: { readonly leads: ReadonlySet<Endpoint>; readonly listsOthers: boolean },
): string | undefined {
  const members = validAnswers.filter((each) => each.kind === 'member');
  const member =
    members.find(({ askedAt }) => leads.has(askedAt)) ??
    members.find(({ genesis }) => hasTakenPart(newcomer, genesis)) ??
    // A node whose options name no other node is a seed: it expects the others to call it.
    members.find(({ genesis }) => !listsOthers && fitsOptions(newcomer, genesis));
  return member?.genesis.recordHash;
}

function hasTakenPart(newcomer: Newcomer, { admissions, recordHash }: Genesis): boolean {
  if (admissions.get(newcomer.settings.nodeId)?.nonce === newcomer.acceptor.nonce) return true;
  const record = knownRecord(newcomer);
  return record !== undefined && chosenGenesis(record).recordHash === recordHash;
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
