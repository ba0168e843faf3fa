// `POST /v1/call` runs any command or query of a service, without asking its hook `authorize`.
// `POST /v1/state` shows a state in memory. Values have the JSON of the public routes.

import * as v from 'valibot';
import { utf8Bytes } from '../../../base/bytes.ts';
import {
  invalidArgument,
  isKommanderError,
  KommanderError,
  UntypedKommanderError,
} from '../../../base/errors.ts';
import { shownJson } from '../../../base/shown-json.ts';
import { callBytesMax } from '../../../client/protocol/services.ts';
import type { HttpAnswer } from '../../../net/index.ts';
import { commandCaller } from '../../../node-services/calls/commands.ts';
import { countedQuery } from '../../../node-services/calls/queries.ts';
import { methodsOf } from '../../../node-services/calls/service-access.ts';
import { isKey, keyLengthMax } from '../../../services/service/formats.ts';
import { valueCall } from '../../../services/service/state-values.ts';
import { storageOf } from '../../../services/service/store.ts';
import type { HttpContext, Served } from '../../group.ts';
import { callerTiming, idempotentWriteOptions } from '../../idempotency.ts';
import { answerText } from '../../services/admitted-call.ts';
import { parseJsonInput, plainJson } from '../../services/plain.ts';
import { parsedWithinBudget } from '../../services/validation-budget.ts';
import { optionsOf, someNumber, someText } from '../options.ts';
import { runOperatorQuery, serviceFor } from './lookup.ts';

/** A command that was refused has `refusal`, and any other call has `result`. */
export interface CallJson {
  readonly result?: unknown;
  readonly refusal?: string;
  readonly details?: unknown;
}

const fields = {
  service: someText,
  name: someText,
  input: someText,
  idempotencyKey: someText,
  ageMs: someNumber,
};

export async function callOperation(served: Served, context: HttpContext): Promise<HttpAnswer> {
  const request = await optionsOf(context, fields, callBytesMax);
  const { service, name = '', input = '', signal } = request;
  const access = serviceFor(served, service);
  const { commands, queries } = access.versions.newest;
  const methods = methodsOf(access, queries.has(name) ? 'queries' : 'commands');
  const found = methods.find((each) => each.name === name);
  if (found === undefined) {
    const [commandNames, queryNames] = [commands, queries].map(
      (all) => [...all.keys()].join(', ') || 'none',
    );
    const problem = name === '' ? 'name a command or query' : `there is no ${shownJson(name, 64)}`;
    throw invalidArgument(
      'name',
      `${problem}; the commands of "${service}" are ${commandNames}, and its queries ${queryNames}`,
    );
  }
  const method = { ...found, parse: parsedWithinBudget };
  const given = parseJsonInput(utf8Bytes(input));
  if (queries.has(name)) return answerOf({ result: await countedQuery(method, given, { signal }) });
  const idempotency = idempotentWriteOptions(request, served, callerTiming(context));
  const json = await commandCaller(method)(given, idempotency).then(
    (result): CallJson => ({ result }),
    (error: unknown): CallJson => {
      if (!isKommanderError(error, 'COMMAND_REFUSED')) throw error;
      return { refusal: error.details.refusal, details: error.cause };
    },
  );
  try {
    return answerOf(json);
  } catch (cause) {
    const message = `the command ${json.refusal === undefined ? 'took effect' : 'was refused'}, but its result has no JSON`;
    throw new UntypedKommanderError(message, { code: 'RESULT_UNAVAILABLE', cause });
  }
}

export async function showState(served: Served, context: HttpContext): Promise<HttpAnswer> {
  const aKey = v.exactOptional(
    v.custom<string>(isKey, `a string of at most ${keyLengthMax} characters`),
  );
  const { service, key, signal } = await optionsOf(
    context,
    { service: someText, key: aKey },
    8 * keyLengthMax,
  );
  const access = serviceFor(served, service);
  if (storageOf(access.versions.newest.definition) !== undefined)
    throw invalidArgument('service', `"${service}" keeps its state in SQLite; use kommander sql`);
  const query = { route: access.keys.route(key ?? ''), name: valueCall, input: key };
  const { value } = await runOperatorQuery(access, query, { signal });
  // Checked only after the read, because the partition may have been split meanwhile.
  if (key === undefined && access.keys.ranges().length > 1)
    throw invalidArgument('key', `"${service}" has several partitions; name a key`);
  if (value !== undefined) return answerOf({ result: value });
  throw new KommanderError(`the state of "${service}" has nothing under ${shownJson(key, 64)}`, {
    code: 'KEY_NOT_FOUND',
    details: { key: key ?? '', partitionId: query.route.partitionId },
  });
}

/** @throws REQUEST_REFUSED */
function answerOf(json: CallJson): HttpAnswer {
  return { status: 200, body: `${answerText(json, plainJson)}\n` };
}
