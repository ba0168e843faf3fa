// Requests to the node that served the page. Paths are relative, so that a proxy may add a prefix.
// The token is kept for this tab only, and never in a cookie or an address.

/** The node has answered with an error. */
export class Refusal extends Error {
  readonly reason: unknown;
  readonly code: unknown;
  readonly mayHaveCommitted: boolean;

  constructor({ message, code, details, mayHaveCommitted = false }: ErrorJson) {
    super(message);
    this.code = code;
    this.reason = details?.reason;
    this.mayHaveCommitted = mayHaveCommitted;
  }
}

/** Whether a request that has failed with this error is known to have changed nothing. */
export function isDefiniteRefusal(error: unknown): error is Refusal {
  return error instanceof Refusal && !error.mayHaveCommitted;
}

interface ErrorJson {
  readonly code?: string;
  readonly message: string;
  readonly mayHaveCommitted?: boolean;
  readonly details?: { readonly reason?: unknown };
}

interface RequestOptions {
  /** With a body, the request is a POST. */
  readonly body?: object;
  readonly signal: AbortSignal;
}

export const tokenKey = 'kommander-token';

const answerMsMax = 20_000;

/** Ends a request whose answer does not come, or that one of `others` ends. */
export function timeoutSignal(...others: AbortSignal[]): AbortSignal {
  return AbortSignal.any([AbortSignal.timeout(answerMsMax), ...others]);
}

/** @throws Refusal, or what `fetch` throws */
export async function send(path: string, { body, signal }: RequestOptions): Promise<Response> {
  const token = sessionStorage.getItem(tokenKey);
  const response = await fetch(`v1/${path}`, {
    signal,
    headers: {
      ...(token !== null && { authorization: `Bearer ${token}` }),
      ...(body && { 'content-type': 'application/json' }),
    },
    ...(body && { method: 'POST', body: JSON.stringify(body) }),
  });
  if (response.ok) return response;
  if (response.headers.get('content-type') !== 'application/json')
    throw new Error(`a proxy answered with status ${response.status}`);
  const error = (await response.json()) as Partial<ErrorJson>;
  // An error without a code is from a proxy, which may have passed the request on.
  const mayHaveCommitted = response.status >= 500 && error.code === undefined;
  throw new Refusal({ message: `status ${response.status}`, mayHaveCommitted, ...error });
}

/** For answers with values of the application, in which null must stay null. */
export async function fetchJsonWithNulls<Json>(path: string, call: RequestOptions): Promise<Json> {
  return (await (await send(path, call)).json()) as Json;
}

/** The JSON of an answer. What was undefined on the node, and sent as null, is undefined again. */
export async function fetchJson<Json>(path: string, call: RequestOptions): Promise<Json> {
  const json: unknown = await (await send(path, call)).json();
  // A reviver would be called for each of the many values, at several times the cost.
  const objects = [json as Record<string, unknown>];
  for (const object of objects) {
    for (const name of Object.keys(object)) {
      const value = object[name];
      if (value === null) object[name] = undefined;
      else if (typeof value === 'object') objects.push(value as Record<string, unknown>);
    }
  }
  return json as Json;
}

/** Why a request failed, for people. */
export function reasonOf(error: unknown): string {
  if (!(error instanceof Error) || error instanceof TypeError) return 'the connection failed';
  if (error.name === 'AbortError') return 'you stopped waiting';
  return error.name === 'TimeoutError' ? 'no answer came in time' : error.message;
}
