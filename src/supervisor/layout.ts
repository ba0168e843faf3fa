// The ids, ports and directories of the nodes of one host. The first node has the id and the
// address that the options name, and forms or joins its cluster according to `members`, `join` or
// `bootstrapExpect`. The other nodes always join that cluster, so a cluster never begins with two
// voters on one host.

import { existsSync, readdirSync } from 'node:fs';
import { availableParallelism, totalmem } from 'node:os';
import { join } from 'node:path';
import { formatEndpoint, isNodeId, parseEndpoint } from '../base/endpoint.ts';
import { invalidOption } from '../base/errors.ts';
import type { Endpoint, NodeId } from '../ports/node-id.ts';

export const nodeCountMax = 256;
const portMax = 65_535;

/** `'cores'`: as many as this process may use. */
export type NodeCount = number | 'cores';

/** Which of the nodes of a host a process runs. */
export interface Position {
  /** From 0. */
  readonly index: number;
  readonly count: number;
}

export function positionsOf(nodes: NodeCount): Position[] {
  const count = nodes === 'cores' ? Math.min(availableParallelism(), nodeCountMax) : nodes;
  return Array.from({ length: count }, (_, index) => ({ index, count }));
}

const positionVariableName = 'NODE_OF_KOMMANDER';

/** The environment variable from which a child learns its position. */
export function positionVariable({ index, count }: Position): Record<string, string> {
  return { [positionVariableName]: `${index}/${count}` };
}

/** Undefined unless this process is one of several nodes. */
export function ownPosition(
  environment: Readonly<Record<string, string | undefined>>,
): Position | undefined {
  const [, index, count] = /^(\d+)\/(\d+)$/.exec(environment[positionVariableName] ?? '') ?? [];
  return index === undefined ? undefined : { index: Number(index), count: Number(count) };
}

/** The options that differ between the nodes of a host. */
export interface HostOptions {
  readonly nodeId: NodeId;
  readonly listen: Endpoint;
  readonly advertise: Endpoint;
  readonly data?: string | undefined;
  readonly host?: string | undefined;
  readonly memoryBytesMax?: number | undefined;
  readonly members?: Readonly<Record<NodeId, Endpoint>> | readonly NodeId[] | undefined;
  readonly join?: readonly Endpoint[] | true | undefined;
  readonly bootstrapExpect?: number | undefined;
}

/**
 * The options of one node, from those of its host.
 *
 * @throws INVALID_OPTION its id or address is not valid, or belongs to another initial member (one
 * listed in `members`)
 */
export function hostOptionsAt<Options extends HostOptions>(
  options: Options,
  { index, count }: Position,
): Options {
  const nodeId = index === 0 ? options.nodeId : `${options.nodeId}.${index + 1}`;
  if (!isNodeId(nodeId)) throw invalidOption('nodeId', `is too long to make "${nodeId}" of it`);
  const memoryBytes = Math.min(process.constrainedMemory() || Infinity, totalmem());
  const nodeOptions = {
    ...options,
    nodeId,
    data: options.data && join(options.data, nodeId),
    host: options.host ?? options.nodeId,
    // Each node would otherwise count on all the memory of the container.
    memoryBytesMax: options.memoryBytesMax ?? Math.floor(memoryBytes / count),
  };
  if (index === 0) return nodeOptions;
  const listen = shiftedEndpoint(options.listen, index, 'listen');
  const advertise = shiftedEndpoint(options.advertise, index, 'advertise');
  const { members = [] } = options;
  const listed: (readonly [NodeId, Endpoint?])[] =
    Symbol.iterator in members ? [...members].map((id) => [id]) : Object.entries(members);
  const [conflictingMember] =
    listed.find(([id, endpoint]) => id === nodeId || endpoint === advertise) ?? [];
  if (conflictingMember !== undefined) {
    throw invalidOption(
      'members',
      `has "${conflictingMember}", but this host needs the id ${nodeId} and the address ${advertise} for its ${count} nodes: list one member for each host, and leave ${count} ports for each`,
    );
  }
  const seedAddresses = [
    options.advertise,
    ...listed.flatMap(([, endpoint]) => endpoint ?? []),
    ...(options.join === true ? [] : (options.join ?? [])),
  ];
  const joining = {
    members: undefined,
    bootstrapExpect: undefined,
    join: [...new Set(seedAddresses)],
  };
  return { ...nodeOptions, ...joining, listen, advertise };
}

/** Adds `index` to the endpoint's port. Port 0 (any free port) stays 0. @throws INVALID_OPTION */
export function shiftedEndpoint(endpoint: Endpoint, index: number, option: string): Endpoint {
  const { host, port } = parseEndpoint(endpoint, { option, portMin: 0 });
  if (port + index > portMax)
    throw invalidOption(option, `leaves no port for node ${index + 1}: choose a lower port`);
  return formatEndpoint({ host, port: port && port + index });
}

/**
 * Refuses a start that would leave stored data unused: its partitions would lack a voter.
 *
 * @throws INVALID_OPTION `data` is the directory of a single node or of another id, or has more
 *   than `count` nodes
 */
export function checkDirectories(data: string, nodeId: NodeId, count: number): void {
  if (!existsSync(data)) return;
  const isStore = (path: string): boolean => existsSync(join(path, 'KOMMANDER'));
  if (isStore(data)) {
    throw invalidOption(
      'data',
      `holds a single node: while that is stopped, move all its files into ${join(data, nodeId)}`,
    );
  }
  const stored = readdirSync(data).filter((name) => isStore(join(data, name)));
  const thisHostDirectories = stored.filter(
    (name) => name === nodeId || name.startsWith(`${nodeId}.`),
  );
  if (thisHostDirectories.length === 0 && stored.length > 0) {
    throw invalidOption(
      'data',
      `holds the data of ${stored.join(', ')}, and none of ${nodeId}: start with the id as before, or choose another directory`,
    );
  }
  const surplus = thisHostDirectories.filter(
    (name) => Number(name.slice(nodeId.length + 1)) > count,
  );
  if (surplus.length === 0) return;
  throw invalidOption(
    'nodes',
    `is ${count}, but ${data} also has the data of ${surplus.join(', ')}: start as many nodes as before, remove each of these (kommander members remove NODE), and delete their directories`,
  );
}
