// A client whose servers are a function of the test, and whose time passes only when everything
// waits.

import type { TestContext } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { type ErrorCode, type ErrorDetails, UntypedKommanderError } from '../../src/base/errors.ts';
import { errorBody, httpStatusOf } from '../../src/base/http-errors.ts';
import { type Client, type ClientOptions, createClient } from '../../src/client/with-recipes.ts';

export interface Sent {
  /** a, b or c */
  readonly server: string;
  readonly query: Readonly<Record<string, string>>;
  readonly headers: Readonly<Record<string, string>>;
  readonly init: RequestInit;
  readonly atMs: number;
}

export type Step = (sent: Sent) => Response | Promise<Response>;

/** Each request takes the next step; the last one repeats. */
export function scripted(
  steps: readonly Step[],
  options: Partial<ClientOptions> = {},
): { client: Client; sent: Sent[] } {
  const sent: Sent[] = [];
  async function fetch(url: string, init: RequestInit): Promise<Response> {
    const { hostname, searchParams } = new URL(url);
    const headers = init.headers as Sent['headers'];
    const query = Object.fromEntries(searchParams);
    const request = { server: hostname.charAt(0), query, headers, init, atMs: Date.now() };
    sent.push(request);
    return await (steps[Math.min(sent.length, steps.length) - 1] as Step)(request);
  }
  const urls = ['http://a.invalid', 'http://b.invalid/', 'http://c.invalid'];
  return { client: createClient({ urls, fetch, ...options }), sent };
}

/** @returns a function that lets time pass until a call has ended */
export function virtualTime(t: TestContext): <Result>(call: Promise<Result>) => Promise<Result> {
  t.mock.timers.enable({ apis: ['setTimeout', 'Date'] });
  t.mock.method(performance, 'now', () => 0);
  t.mock.method(Math, 'random', () => 1);
  return async (call) => {
    const ended = Promise.allSettled([call]);
    while (!(await Promise.race([ended, nextTurn(false)]))) t.mock.timers.runAll();
    return await call;
  };
}

export function failing(code: ErrorCode, details: ErrorDetails = {}): Step {
  const body = errorBody(new UntypedKommanderError(code, { code, details }));
  return () => new Response(body, { status: httpStatusOf[code] });
}

export function broken(code: string): Step {
  const cause = Object.assign(new Error(code), { code });
  return () => Promise.reject(new TypeError('fetch failed', { cause }));
}
