// Validates the argument of `setMembers`, which may come from another program, and resolves it
// against the cluster's current members.

import { invalidArgument, KommanderError } from '../base/errors.ts';
import { memberRoles } from '../base/node-limits.ts';
import type { NodeId } from '../ports/node-id.ts';
import type { MemberRole } from './member-plan.ts';

/** A role in the partitions, or `removed` for a node that leaves the cluster permanently. */
export type WantedRole = MemberRole | 'removed';
const wantedRoles: readonly WantedRole[] = [...memberRoles, 'removed'];

/**
 * Either a table of the nodes that are to change, or a list of all nodes that are to stay. In the
 * list, an id alone means a voter.
 */
export type WantedMembers =
  | Readonly<Record<NodeId, WantedRole>>
  | readonly (NodeId | { readonly nodeId: NodeId; readonly role: MemberRole })[];

/** Checked `WantedMembers`. */
export interface TargetMembers {
  readonly namedRoles: ReadonlyMap<NodeId, WantedRole>;
  readonly removesOthers: boolean;
}

/** @throws INVALID_ARGUMENT */
export function checkedWanted(wanted: unknown): TargetMembers {
  if (typeof wanted !== 'object' || wanted === null)
    throw invalid(`${wanted === null ? 'null' : typeof wanted} is neither a table nor a list`);
  const isList = Array.isArray(wanted);
  if (!isList && Symbol.iterator in wanted)
    throw invalid('it is neither a plain object nor an array');
  if (isList && wanted.length === 0) throw invalid('the list is empty');
  const namedRoles = new Map<NodeId, WantedRole>();
  for (const [nodeId, given] of isList ? Array.from(wanted, pairOf) : Object.entries(wanted)) {
    const role = wantedRoles.find((each) => each === given);
    if (role === undefined)
      throw invalid(`the role of "${nodeId}" is not one of ${wantedRoles.join(', ')}`);
    if (namedRoles.has(nodeId)) throw invalid(`"${nodeId}" appears twice`);
    namedRoles.set(nodeId, role);
  }
  return { namedRoles, removesOthers: isList };
}

function pairOf(entry: unknown): readonly [NodeId, unknown] {
  if (typeof entry === 'string') return [entry, 'voter'];
  const { nodeId, role } = (entry ?? {}) as Readonly<Record<string, unknown>>;
  if (typeof nodeId === 'string') return [nodeId, role];
  throw invalid('an entry of the list is neither a node id nor { nodeId, role }');
}

/**
 * The wanted role of each member that is concerned. A node that is to be removed need not be a
 * member: an earlier call may have removed it.
 *
 * @throws UNKNOWN_NODE
 */
export function rolesAmong(
  { namedRoles, removesOthers }: TargetMembers,
  members: readonly NodeId[],
): Map<NodeId, WantedRole> {
  for (const [nodeId, role] of namedRoles) {
    if (role === 'removed' || members.includes(nodeId)) continue;
    throw new KommanderError(
      `"${nodeId}" is not a member of the cluster; the members are ${members.join(', ')}. Start a new node with the option join (--join) first`,
      { code: 'UNKNOWN_NODE', details: { nodeId } },
    );
  }
  const concerned = members.filter((nodeId) => removesOthers || namedRoles.has(nodeId));
  return new Map(concerned.map((nodeId) => [nodeId, namedRoles.get(nodeId) ?? 'removed']));
}

function invalid(what: string): KommanderError {
  return invalidArgument(
    'wanted',
    `the argument wanted is not valid: ${what}; pass roles, for example { a: 'voter', b: 'learner', c: 'removed' }, or all nodes that stay: ['a', 'b', 'd']`,
  );
}
