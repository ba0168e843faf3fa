// `kommander call` and `kommander inspect`.

import type { Command } from 'commander';
import { KommanderError } from '../../base/errors.ts';
import { escapeControlCharacters } from '../../base/shown-json.ts';
import type { CallJson } from '../../http/operators/services/calls.ts';
import { badOption, timeoutMsIn } from '../arguments.ts';
import { addClusterCommand } from '../command.ts';
import { postOnce } from '../remote/once.ts';
import { callRoute } from '../remote/requests.ts';
import { targetOf } from '../remote/target.ts';
import { show } from '../terminal/output.ts';

interface CallFlags {
  readonly idempotencyKey?: string;
  readonly timeout: string;
}

export function addCallCommands(program: Command): void {
  const call = addClusterCommand(program, {
    name: 'call',
    summary: 'run a command or query of a service',
    description:
      'Runs a command or query of a service, public or not, and prints its result as JSON. A command takes effect once, even if an answer is lost.',
    examples: {
      'Run a command': `kommander call shop book '{"show":"hamlet","seats":2}'`,
      'Run a query whose input is a string': 'kommander call shop free hamlet',
    },
  })
    .argument('<SERVICE>', 'its name in the option machines')
    .argument('[NAME]', 'the command or query; without it, the error lists them')
    .argument('[INPUT]', `JSON, or else a string; write a string of digits as '"123"'`)
    .option('--idempotency-key <KEY>', 'a later call with this key gets the first result')
    .option('--timeout <SECONDS>', 'stop retrying the call after this time', '30');
  call.action(async (service: string, name?: string, input?: string) => {
    const { idempotencyKey, timeout } = call.opts<CallFlags>();
    const body = { service, name, input: input === undefined ? undefined : jsonText(input) };
    const request = { body, idempotencyKey, timeoutMs: timeoutMsIn(timeout), waitsForSwitch: true };
    const { result, refusal, details } = await postOnce<CallJson>(
      targetOf(call),
      '/v1/call',
      request,
    );
    if (refusal === undefined) return showResult(call, result);
    const detailsText = details === undefined ? '' : ` ${JSON.stringify(details)}`;
    throw new KommanderError(`${name} was refused: ${refusal}${detailsText}`, {
      code: 'COMMAND_REFUSED',
      details: { refusal },
    });
  });

  const state = addClusterCommand(program, {
    name: 'inspect',
    summary: 'print what a service has in memory under a key',
    description:
      'Prints the entries with this key in the Maps and objects of a state in memory, as JSON. Without a key, prints a small state of one partition whole.',
    examples: { 'Look at one cart': 'kommander inspect carts alice' },
  })
    .argument('<SERVICE>', 'its name in the option machines')
    .argument('[KEY]');
  state.action(async (service: string, key?: string) => {
    const { result } = await callRoute<CallJson>(targetOf(state), '/v1/state', {
      body: { service, key },
    });
    showResult(state, result);
  });
}

/** @throws INVALID_OPTION the input begins like JSON, but is not valid JSON */
export function jsonText(input: string): string {
  try {
    JSON.parse(input);
    return input;
  } catch (error) {
    if (!/^\s*[{["]/.test(input)) return JSON.stringify(input);
    throw badOption('INPUT', input.slice(0, 200), `expected JSON (${(error as Error).message})`);
  }
}

function showResult(command: Command, result: unknown): void {
  show(command, { result }, () =>
    result === undefined
      ? ''
      : `${escapeControlCharacters(JSON.stringify(result, undefined, 2))}\n`,
  );
}
