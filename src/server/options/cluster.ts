// Validates how the node of `serve` gets into a cluster: as a listed initial member, by joining, or
// by forming one with the nodes that it finds. The node checks the same combinations, but its
// messages do not name flags.

import { isWildcardEndpoint } from '../../base/endpoint.ts';
import type { Endpoint, MemberRole, NodeId, NodeOptions } from '../../index.ts';
import { discoveryFor } from './discovery.ts';
import { flagOf, type OptionProblem } from './table.ts';
import type { MemberList } from './values.ts';
import { idsOf } from './values.ts';

/** Application partitions of a new cluster, without `--partitions`. */
export const defaultPartitionCount = 8;
/** The longest wait that a node allows: 24 days. */
const joinTimeoutMs = 2_147_483_647;

/** The options of `serve` that matter here. */
interface ClusterOptions {
  readonly nodeId: NodeId;
  readonly advertise: Endpoint;
  readonly discovery: string;
  readonly members?: MemberList | undefined;
  readonly join?: readonly Endpoint[] | true | undefined;
  readonly joinAs?: MemberRole | undefined;
  readonly bootstrapExpect?: number | undefined;
  readonly voters?: number | undefined;
  readonly replicationFactor?: number | undefined;
  readonly partitions?: number | undefined;
  readonly machines?: string | undefined;
}

/**
 * The first contradiction among the options; undefined when there is none.
 *
 * @param shown an option as the user gave it: its flag, or also its variable or file
 */
export function clusterProblem(
  options: ClusterOptions,
  shown: (name: string) => string,
): OptionProblem | undefined {
  const { nodeId, members, join, joinAs, bootstrapExpect } = options;
  if (joinAs !== undefined && join === undefined && bootstrapExpect === undefined)
    return { name: 'joinAs', problem: `${shown('joinAs')} has no effect without --join` };
  const { voters = Infinity, replicationFactor = 0 } = options;
  if (voters < replicationFactor) {
    const problem = `${shown('voters')} is ${voters}, but each partition needs ${replicationFactor} voters: raise it, or lower ${shown('replicationFactor')}`;
    return { name: 'voters', problem };
  }
  if (members === undefined) return joinOrBootstrapProblem(options, shown);
  const conflictingOption = (['join', 'bootstrapExpect'] as const).find(
    (name) => options[name] !== undefined,
  );
  if (conflictingOption !== undefined) {
    const problem = `${shown('members')} and ${shown(conflictingOption)} are both given: --members only lists the first members of a new cluster; with ${flagOf(conflictingOption)}, leave it out and give this node's address with --listen`;
    return { name: 'members', problem };
  }
  const ids = idsOf(members);
  if (ids.includes(nodeId)) return undefined;
  const problem = `--node-id: "${nodeId}" is not among the members (${ids.join(', ')}); to add a node to a running cluster, give --join instead of --members`;
  return { name: 'nodeId', problem };
}

/** Validates a node without `--members`, which must discover other nodes to join or bootstrap. */
function joinOrBootstrapProblem(
  { join, joinAs = 'voter', bootstrapExpect, discovery, advertise }: ClusterOptions,
  shown: (name: string) => string,
): OptionProblem | undefined {
  if (join === undefined && bootstrapExpect === undefined) {
    const problem =
      '--members is required, or --bootstrap-expect N to form a cluster without a list, or --join HOST:PORT to join a running one';
    return { name: 'members', problem };
  }
  if (bootstrapExpect !== undefined && joinAs !== 'voter') {
    const problem = `${shown('joinAs')} is ${joinAs}, but nodes that form a cluster vote: give --join without ${shown('bootstrapExpect')}`;
    return { name: 'joinAs', problem };
  }
  const isAlone = bootstrapExpect === 1 && join === undefined;
  if (discovery.startsWith('static') && !Array.isArray(join) && !isAlone) {
    const name = join === undefined ? 'bootstrapExpect' : 'join';
    const problem = `${shown(name)} needs a way to find other nodes: give --join HOST:PORT,… with their --listen addresses, or a --discovery other than static`;
    return { name, problem };
  }
  if (!isWildcardEndpoint(advertise)) return undefined;
  const problem = `other nodes cannot reach this one at ${advertise}: give its address with --advertise HOST:PORT`;
  return { name: 'advertise', problem };
}

/**
 * The cluster options in the form that `openNode` takes, with a discovery that is not open yet.
 *
 * @throws INVALID_OPTION of `--discovery`
 */
export function clusterOptionsOf(options: ClusterOptions): Partial<NodeOptions> {
  const { nodeId, advertise, members, join, joinAs, bootstrapExpect } = options;
  // `machines` is the FILE of `serve FILE`. Without it, the server runs the key-value store.
  const bootstrapsKeyStore =
    (members ?? bootstrapExpect) !== undefined && options.machines === undefined;
  const partitions = options.partitions ?? (bootstrapsKeyStore ? defaultPartitionCount : undefined);
  return {
    discovery: discoveryFor(options.discovery, members ?? { [nodeId]: advertise }),
    joinTimeoutMs,
    ...(members && { members }),
    ...(join && { join }),
    ...(joinAs && { joinAs }),
    ...(bootstrapExpect && { bootstrapExpect }),
    ...(partitions && { partitions }),
  };
}
