// A development node listens although nobody has asked for a port, because it may be a member of a
// cluster that it has grown into. Without authentication, that port would give its data to every
// process of the host. So it takes no calls, and no other node unless the cluster has some already.
// A random secret would not do: those members would then refuse the node.

import type { KommanderError } from '../../base/errors.ts';
import { notAuthenticated } from '../protocol/errors.ts';
import type { NetworkNode } from '../shared/network-node.ts';
import { mayBeReached } from './security.ts';

/** Why no program may call the node; undefined if some may. */
export function unaskedCallError({
  settings,
}: Pick<NetworkNode, 'settings'>): KommanderError | undefined {
  if (!isUnguarded(settings) || settings.authenticate !== undefined) return undefined;
  return closedError('takes no calls at this port');
}

/** Why no other node may join or connect; undefined if some may. */
export function unaskedPeerError({
  settings,
  hasHadPeers,
}: NetworkNode): KommanderError | undefined {
  return isUnguarded(settings) && !hasHadPeers ? closedError('admits no other node') : undefined;
}

function isUnguarded({ _isUnasked, security }: NetworkNode['settings']): boolean {
  return _isUnasked === true && !mayBeReached(security);
}

function closedError(refusal: string): KommanderError {
  return notAuthenticated(
    `a development node without an address of its own ${refusal}: start it with the option listen (--listen)`,
  );
}
