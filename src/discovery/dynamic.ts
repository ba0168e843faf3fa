// Discovery by the application, which adds and removes nodes at run time.

import { formatEndpoint, isNodeId, nodeIdRule, parseEndpoint } from '../base/endpoint.ts';
import { adapterReused, invalidArgument, KommanderError } from '../base/errors.ts';
import type { DiscoveredNode, Discovery } from '../ports/discovery.ts';
import type { Endpoint, NodeId } from '../ports/transport.ts';

/** A discovery to which the application adds nodes. */
export interface DynamicDiscovery extends Discovery {
  /**
   * Adds a node or changes its endpoint. Allowed before the discovery is open; later changes are
   * reported at once.
   *
   * @throws INVALID_ARGUMENT the node id or the endpoint is malformed, another node has the
   *   endpoint, or there are `dynamicNodesMax` nodes already; nothing was changed
   */
  add(node: { readonly nodeId: NodeId; readonly endpoint: Endpoint }): void;
  /** Removes a node from the discovery, not from the cluster. @returns whether it was known */
  remove(nodeId: NodeId): boolean;
}

/** The highest number of nodes, as in a cluster. */
const dynamicNodesMax = 1_024;

/**
 * Creates a discovery without nodes, or with those given.
 *
 * @throws INVALID_ARGUMENT as `add`
 */
export function dynamicDiscovery(nodes: Readonly<Record<NodeId, Endpoint>> = {}): DynamicDiscovery {
  const known = new Map<NodeId, Endpoint>();
  let report: (() => void) | undefined;
  let isOpened = false;

  function tryAdd({ nodeId, endpoint }: { readonly nodeId: NodeId; readonly endpoint: Endpoint }) {
    checkNode(known, nodeId, endpoint);
    if (known.get(nodeId) === endpoint) return false;
    known.set(nodeId, endpoint);
    return true;
  }

  for (const [nodeId, endpoint] of Object.entries(nodes)) tryAdd({ nodeId, endpoint });
  return {
    async open(changed) {
      if (isOpened) throw adapterReused('discovery');
      isOpened = true;
      report = () => changed(listOf(known));
      report();
    },
    async close() {
      report = undefined;
    },
    add(node) {
      if (tryAdd(node)) report?.();
    },
    remove(nodeId) {
      const isKnown = known.delete(nodeId);
      if (isKnown) report?.();
      return isKnown;
    },
  };
}

function listOf(known: ReadonlyMap<NodeId, Endpoint>): DiscoveredNode[] {
  return [...known].map(([nodeId, endpoint]) => ({ nodeId, endpoint }));
}

function checkNode(known: ReadonlyMap<NodeId, Endpoint>, nodeId: NodeId, endpoint: Endpoint): void {
  if (typeof nodeId !== 'string' || !isNodeId(nodeId)) {
    throw invalidNode(
      'nodeId',
      `"${String(nodeId).slice(0, 128)}" is no node id: use ${nodeIdRule}`,
    );
  }
  const address = normalized(endpoint);
  for (const [otherId, other] of known) {
    if (otherId === nodeId || normalized(other) !== address) continue;
    throw invalidNode('endpoint', `${endpoint} is that of "${otherId}": remove that node first`);
  }
  if (known.has(nodeId) || known.size < dynamicNodesMax) return;
  throw invalidNode('nodeId', `there are ${dynamicNodesMax} nodes already: remove one first`);
}

/** The same text for the same address. */
function normalized(endpoint: Endpoint): string {
  const text = typeof endpoint === 'string' ? endpoint : String(endpoint);
  try {
    const { host, port } = parseEndpoint(text, { option: 'endpoint' });
    return formatEndpoint({ host: host.toLowerCase(), port });
  } catch (error) {
    if (!(error instanceof KommanderError)) throw error;
    throw invalidNode('endpoint', error.message);
  }
}

function invalidNode(argument: string, why: string): KommanderError {
  return invalidArgument(argument, `add: ${why}`);
}
