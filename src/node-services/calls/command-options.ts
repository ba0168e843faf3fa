// Turns the options of a command's call into those of its write.

import type { CallOptions, HandleOptions } from '../../node/shared/index.ts';
import { copyUnknownOptions } from '../../node/shared/index.ts';
import type { Call } from '../../services/call.ts';
import { callAsJson, encodeCall } from '../../services/service/formats.ts';

interface Inputs {
  /** The caller's raw input, and the schema's output for it. */
  readonly rawInput: unknown;
  readonly input: unknown;
  readonly ifRangeVersion?: number | undefined;
}

/** The options that only the call uses, and that mean nothing to its write. */
const callNames: readonly (keyof CallOptions)[] = ['caller', 'waitForMessages'];

/**
 * Fills in `retry`, which is on by default. The waits before the write then have the longer timeout
 * of a retried call too.
 */
export function withRetry(options: CallOptions): CallOptions {
  // A spread alone would miss the getters of a class.
  const { timeoutMs, signal, retry = true, idempotencyKey, sequence, waitForMessages } = options;
  const copiedOptions = { timeoutMs, signal, retry, idempotencyKey, sequence, waitForMessages };
  return { ...options, ...copiedOptions } as CallOptions;
}

export function writeOptionsOf(call: Call, inputs: Inputs, options: HandleOptions): HandleOptions {
  const { timeoutMs, signal, retry = true, idempotencyKey, sequence, _began } = options;
  const writeOptions = {
    timeoutMs,
    signal,
    retry,
    idempotencyKey,
    sequence,
    ifRangeVersion: inputs.ifRangeVersion,
    _fingerprint: idempotencyKey === undefined ? undefined : fingerprintOf(call, inputs),
    _began,
    _isUrgent: options._isUrgent,
    _answerByMs: options._answerByMs,
    _replacedIndex: options._replacedIndex,
  };
  // The node refuses a misspelt name, and warns of any other unknown name.
  copyUnknownOptions(options, writeOptions, callNames);
  return writeOptions as HandleOptions;
}

/**
 * A retry may reach a node with another version, or get other defaults from its schema. So
 * two calls are compared by the caller's raw input.
 */
function fingerprintOf({ name, caller }: Call, { rawInput, input }: Inputs): Uint8Array | string {
  const call = { name, key: '', firstVersion: 1, lastVersion: 1, inputs: [rawInput], caller };
  try {
    return callAsJson(call) ?? encodeCall(call);
  } catch {
    // What the caller has given cannot be encoded, but the schema's output can.
    return encodeCall({ ...call, inputs: [input] });
  }
}
