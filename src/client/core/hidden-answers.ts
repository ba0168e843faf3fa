// Diagnoses a request that has failed without an answer, in case CORS or a proxy is misconfigured.
// A browser hides every answer that does not name the page's origin, such as the refusal of a
// preflight or of a proxy. And a proxy that refuses a large body may cut the connection. Either
// looks like a lost network, and would be retried until the call times out. The probes that tell
// them apart have no effect, and are made only where the mistake is likely.

import { type KommanderError, UntypedKommanderError } from '../../base/errors.ts';
import type { ClientOptions } from '../api.ts';
import { errorOf, fieldsIn, noAnswer } from '../protocol/answers.ts';
import { originPath } from '../protocol/services.ts';
import type { Message } from './replies.ts';
import { tab } from './runtime.ts';
import type { Server } from './servers.ts';

/** No proxy refuses a shorter body for its length. */
export const probedLengthMin = 8_192;

/**
 * The error for what a request has thrown. Never rejects.
 * @param signal ends the probes
 */
export async function explainedFailure(
  { fetch: send = fetch }: Pick<ClientOptions, 'fetch'>,
  server: Server,
  failed: { readonly message: Message; readonly thrown: unknown; readonly signal: AbortSignal },
): Promise<KommanderError> {
  const { url, origin } = server;
  const { signal, message } = failed;
  const error = noAnswer(url, failed.thrown);
  if (error.code !== 'OUTCOME_UNKNOWN') return error;
  /** Undefined without an answer. */
  const textOf = (path: string, init?: RequestInit): Promise<string | undefined> =>
    (async () => (await send(url + path, { ...init, redirect: 'manual', signal })).text())().catch(
      () => undefined,
    );
  /** Whether a body of this length gets an answer. It is no JSON, so a node refuses it. */
  async function isAnswered(length: number): Promise<boolean> {
    const headers = { ...message.headers, 'content-type': 'application/json' };
    const body = ' '.repeat(length);
    return (await textOf('/v1/services', { method: 'POST', headers, body })) !== undefined;
  }

  if (server.heardCount === 0 && (tab.location()?.origin ?? origin) !== origin) {
    const refusal = errorOf(fieldsIn((await textOf(originPath)) ?? ''));
    // The node refuses the page's origin, but a gateway may add the CORS headers, so probe too.
    if (refusal?.details.reason === 'foreign-page' && !(await isAnswered(1)) && !signal.aborted)
      return refusal;
  }
  const length = new Blob([message.body ?? '']).size;
  if (length < probedLengthMin || server.failure === undefined) return error;
  // Every short probe must be answered, and no long one. Their order is irregular, because behind a
  // load balancer every second or third request may go to a node that is down.
  for (const isLong of [false, true, true, false, true, false])
    if ((await isAnswered(isLong ? length : 1)) === isLong || signal.aborted) return error;
  const text = `${url} answers short requests, but none of ${length} bytes: send less, or raise the limit of the proxy in front of the node`;
  // Only the probes were seen to fail in this way, so the request itself may have taken effect.
  return new UntypedKommanderError(text, { code: 'BODY_TOO_LARGE', mayHaveCommitted: true });
}
