// The calls of the service `workflows`.

import type { CallJson } from '../http/operators/services/calls.ts';
import { fetchJsonWithNulls, Refusal } from './requests.ts';

/** Undefined for a run that is not kept. @throws Refusal */
export async function callWorkflows<Result>(
  name: string,
  input: object,
  signal: AbortSignal,
): Promise<Result | undefined> {
  const body = { service: 'workflows', name, input: JSON.stringify(input) };
  const { result, refusal, details } = await fetchJsonWithNulls<CallJson>('call', { body, signal });
  if (refusal === undefined || refusal === 'NO_SUCH_RUN') return result as Result | undefined;
  const message = typeof details === 'string' ? `${refusal}: ${details}` : refusal;
  throw new Refusal({ code: 'COMMAND_REFUSED', message });
}
