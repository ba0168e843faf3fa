// Runs the hook `authenticate` of a transport in the application's thread. A function that the hook
// returns stays here too, until the node's thread asks it about its call.

import type { Authenticate, Authorize } from '../../ports/authenticate.ts';
import type { ChannelToThread, SentAuthenticate } from '../protocol.ts';

/**
 * An authorizer is never called if its request turns out to be malformed, so the oldest are
 * evicted. A port has far fewer calls in flight than this, and an evicted authorizer counts as a
 * denial.
 */
const pendingAuthorizersMax = 4_096;

export function sentAuthenticate(channel: ChannelToThread, hook: Authenticate): SentAuthenticate {
  const pendingAuthorizers = new Map<number, Authorize>();
  let lastId = 0;
  return {
    authenticate: channel.register(async (credentials) => {
      const verdict = await hook(credentials);
      if (typeof verdict !== 'function') return verdict === true;
      pendingAuthorizers.set(++lastId, verdict);
      pendingAuthorizers.delete(lastId - pendingAuthorizersMax);
      return lastId;
    }),
    authorize: channel.register(async (id, call) => {
      const authorize = pendingAuthorizers.get(id);
      pendingAuthorizers.delete(id);
      return (await authorize?.(call)) === true;
    }),
  };
}
