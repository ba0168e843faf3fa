// `kommander/transport`: what a server does with a network transport beside giving it to its
// node. It checks the security before a start, replaces credentials while the node runs, and asks
// whether the peers reach the node.

import type { Clock } from '../ports/clock.ts';
import { silentObserver } from '../ports/observer.ts';
import type { NodeId } from '../ports/transport.ts';
import { type NetworkTransport, transportInternalsOf } from './network-transport.ts';
import { openSecurity } from './security/security.ts';
import { checkedSecurity, type SecurityOptions } from './security/security-options.ts';

export type { NetworkTransport, SecurityOptions };

/**
 * Checks `security` and reads its files as the start of node `nodeId` does, but opens no port.
 *
 * @throws INVALID_OPTION
 */
export async function checkSecurity(
  security: SecurityOptions | undefined,
  { nodeId, clock }: { readonly nodeId: NodeId; readonly clock: Clock },
): Promise<void> {
  const context = { nodeId, clock, observer: silentObserver };
  (await openSecurity(security && checkedSecurity(security), context)).close();
}

/**
 * Reads the files of `security`, which has the mode of the transport. Nothing changes until the
 * returned function is called.
 *
 * @returns undefined if the transport is not open yet
 * @throws INVALID_OPTION
 */
export async function prepareCredentials(
  transport: NetworkTransport,
  security: SecurityOptions | undefined,
): Promise<(() => void) | undefined> {
  return await transportInternalsOf(transport).prepareCredentials(security);
}

/** Whether every peer that the node is connected to has connected to the node as well. */
export function isReachedByPeers(transport: NetworkTransport): boolean {
  return transportInternalsOf(transport).isFound();
}
