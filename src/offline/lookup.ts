// Asks running nodes who they are, with the credentials of a node that may itself be running. It
// sends only the request `lookup`, which changes nothing. The handshake of a peer would make the
// cluster mistake this process for a copy of the node.

import type { KommanderError } from '../base/errors.ts';
import { askNode, type Heard } from '../node/control/gossip/direct-requests.ts';
import { silentObserver } from '../ports/observer.ts';
import type { Endpoint, NodeId } from '../ports/transport.ts';
import { systemClock as clock } from '../time/system-clock.ts';
import { DirectClient } from '../transport/direct/request-client.ts';
import { openSecurity } from '../transport/security/security.ts';
import type { SecurityOptions } from '../transport/security/security-options.ts';
import { SessionMonitor } from '../transport/shared/session-monitor.ts';
import { checkedOptions } from '../transport/shared/transport-options.ts';

export interface Address {
  readonly endpoint: Endpoint;
  /** The node that should be there, if the options tell. */
  readonly nodeId?: NodeId;
}

export interface Reply extends Address {
  readonly answer: Heard | KommanderError;
  readonly askedAtMs: number;
  /** Includes connecting and authenticating. */
  readonly tookMs: number;
}

/**
 * Asks all at once, within the transport's bounds on the number and time of requests.
 * @throws INVALID_OPTION
 */
export async function lookUpNodes(
  {
    nodeId,
    security: options,
  }: { readonly nodeId: NodeId; readonly security: SecurityOptions | undefined },
  addresses: readonly Address[],
): Promise<Reply[]> {
  const settings = checkedOptions(options ? { security: options } : {});
  const security = await openSecurity(settings.security, {
    nodeId,
    clock,
    observer: silentObserver,
  });
  const sessions = new SessionMonitor(clock, settings.connectTimeoutMs);
  const client = new DirectClient({
    settings,
    security,
    sessions,
    context: { clock, identity: { nodeId } },
  });
  const ask = async (address: Address): Promise<Reply> => {
    const [askedAtMs, beganMs] = [clock.wallMs(), clock.monotonicMs()];
    const answer = await askNode(client, address.endpoint, { kind: 'lookup', endpoint: undefined });
    return { ...address, answer, askedAtMs, tookMs: clock.monotonicMs() - beganMs };
  };
  const replies = await Promise.all(addresses.map(ask));
  sessions.close();
  security.close();
  return replies;
}
