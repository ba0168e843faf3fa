// JSON requests to a registry over HTTP. When one address fails or refuses, the next one is used.
// The length of answers is limited, and the caller interprets them.

import type { Agent, IncomingHttpHeaders } from 'node:http';
import * as https from 'node:https';
import { passwordsOf } from './options.ts';
import { type Advice, adviceFor, connectionProblem, shownAnswer, withAdvice } from './refusals.ts';

// An import of this module would also load all of `fetch`, which takes a tenth of a start.
const http = process.getBuiltinModule('node:http');

/** The highest length of an answer, in characters. */
const answerLengthMax = 16_777_216;
const noRegistry = 'a proxy or another service answers there';

export interface HttpCall<Result> {
  readonly method: 'GET' | 'PUT' | 'POST';
  /** Appended to the path of the URL; with the query. */
  readonly path: string;
  /** Sent as JSON. */
  readonly body?: unknown;
  readonly headers?: Readonly<Record<string, string>>;
  readonly signal: AbortSignal;
  /** Whether an answer with a status other than 200 is valid, and goes to `read`. */
  isAnswer?(answer: HttpAnswer): boolean;
  /**
   * The answer comes only when something happens, so a timeout does not mean that the address has
   * failed.
   */
  readonly isWatch?: boolean;
  /** Whether enough was read: for answers that do not end by themselves. */
  isComplete?(text: string): boolean;
  /** Interprets the answer. When it throws, the address counts as failed. */
  read(answer: HttpAnswer): Result;
}

export interface HttpAnswer {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly text: string;
}

export interface HttpCaller {
  /** The addresses, for messages. */
  readonly hosts: string;
  /** Rejects with an error that names the address, its answer, and what to do. */
  call<Result>(call: HttpCall<Result>): Promise<Result>;
  close(): void;
}

export interface HttpService {
  /** At least one; the next one is tried when one fails or refuses. */
  readonly urls: readonly URL[];
  /** Advice for errors, by status and text of the answer, such as `503 no leader`. */
  readonly advice: readonly Advice[];
  /** Further secrets, besides the passwords in the URLs, that no message may show. */
  readonly secrets?: readonly string[];
}

export function httpCaller({ urls, advice, secrets: others = [] }: HttpService): HttpCaller {
  const secrets = [...others, ...passwordsOf(urls)];
  const agents = {
    'http:': new http.Agent({ keepAlive: true }),
    'https:': new https.Agent({ keepAlive: true }),
  };
  let at = 0;
  const answeredUrls = new Set<URL>();

  /** @throws an error that says what is wrong with the answer, and what to do */
  function meaningOf<Result>(call: HttpCall<Result>, answer: HttpAnswer): Result {
    const { status, text } = answer;
    const isAnswer = status === 200 || call.isAnswer?.(answer) === true;
    const shown = shownAnswer(text, secrets);
    const path = call.path.replace(/\?.*/, '');
    try {
      if (isAnswer) return call.read(answer);
    } catch (error) {
      if (!(error instanceof SyntaxError)) throw error;
      throw new Error(`did not answer ${path} with JSON: ${shown}: ${noRegistry}`);
    }
    const refusal = `answered ${path} with ${status}: ${shown}`;
    throw new Error(withAdvice(refusal, adviceFor(advice, `${status} ${shown}`)));
  }

  return {
    hosts: urls.map(({ host }) => host).join(', '),
    async call(call) {
      const tried = at;
      const url = urls[tried] as URL;
      const agent = url.protocol === 'https:' ? agents['https:'] : agents['http:'];
      try {
        return meaningOf(call, await request(url, agent, call, () => answeredUrls.add(url)));
      } catch (error) {
        // Move on to the next address, unless another call has done so already, or this is a watch
        // that its caller has aborted.
        const isAbortedWatch = call.isWatch === true && call.signal.aborted;
        if (at === tried && !isAbortedWatch) at = (at + 1) % urls.length;
        throw new Error(`${url.host}: ${connectionProblem(error, answeredUrls.has(url))}`);
      }
    },
    close() {
      for (const agent of Object.values(agents)) agent.destroy();
    },
  };
}

function request(
  url: URL,
  agent: Agent,
  call: HttpCall<unknown>,
  onHead: () => void,
): Promise<HttpAnswer> {
  const { method, path, body, headers, signal } = call;
  const bytes = body === undefined ? undefined : Buffer.from(JSON.stringify(body));
  const { promise, resolve, reject } = Promise.withResolvers<HttpAnswer>();
  const { request: open } = url.protocol === 'https:' ? https : http;
  // Without the user in the URL, which Node.js would send as basic authentication.
  const sent = open(new URL(url.pathname.replace(/\/+$/, '') + path, url.origin), {
    method,
    agent,
    signal,
    headers: {
      accept: 'application/json',
      ...(bytes && { 'content-type': 'application/json', 'content-length': bytes.byteLength }),
      ...headers,
    },
  });
  sent.on('error', reject);
  sent.on('response', (response) => {
    onHead();
    let text = '';
    const settle = (): void =>
      resolve({ status: response.statusCode ?? 0, headers: response.headers, text });
    response.setEncoding('utf8');
    response.on('error', reject);
    response.on('data', (piece: string) => {
      text += piece;
      if (text.length > answerLengthMax) {
        response.destroy(new Error(`the answer is longer than ${answerLengthMax} characters`));
      } else if (call.isComplete?.(text) === true) {
        settle();
        sent.destroy();
      }
    });
    response.on('end', settle);
    response.on('close', () => reject(new Error('the connection was lost')));
  });
  sent.end(bytes);
  return promise;
}

/** A field of a JSON object; undefined when it is missing or `value` is not an object. */
export function fieldOf(value: unknown, ...path: readonly string[]): unknown {
  let found = value;
  for (const name of path) {
    if (typeof found !== 'object' || found === null) return undefined;
    found = (found as Record<string, unknown>)[name];
  }
  return found;
}

/** A list in a JSON object; empty when it is missing. */
export function listOf(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : [];
}

/** A string in a JSON object; empty when it is missing. */
export function textOf(value: unknown): string {
  return typeof value === 'string' ? value : '';
}
