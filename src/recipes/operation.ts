// A command or query of a recipe: its name in the log, the shape of its fields, and what it does with the state.

import * as v from 'valibot';
import { KommanderError } from '../index.ts';
import type { State } from './state.ts';

export interface Operation<Fields = never, Result = unknown> {
  readonly kind: string;
  /** @throws INVALID_ARGUMENT */
  readonly check: (fields: unknown) => void;
  readonly run: (state: State, fields: Fields) => Result;
}

/** What one recipe adds to the state machine. */
export interface Operations {
  readonly commands: readonly Operation[];
  readonly queries: readonly Operation[];
}

/** An operation as it is written and sent. */
export interface Call {
  readonly kind: string;
}

export const aName: v.GenericSchema<string> = v.pipe(v.string(), v.minLength(1), v.maxLength(256));
export const aValue: v.GenericSchema<unknown> = v.nonOptional(v.unknown());

export function aNumber(min = 0, max: number = Number.MAX_SAFE_INTEGER): v.GenericSchema<number> {
  return v.pipe(v.number(), v.integer(), v.minValue(min), v.maxValue(max));
}

export function operation<Shape extends v.ObjectEntries, Result>(
  kind: string,
  shape: Shape,
  run: (state: State, fields: v.InferOutput<v.ObjectSchema<Shape, undefined>>) => Result,
): Operation<v.InferOutput<v.ObjectSchema<Shape, undefined>>, Result> {
  return { kind, check: checkOf(shape), run };
}

/** A function that throws INVALID_ARGUMENT for fields of another shape. */
export function checkOf(shape: v.ObjectEntries): (fields: unknown) => void {
  const schema = v.object(shape);
  return (fields) => {
    const [issue] = v.safeParse(schema, fields).issues ?? [];
    if (issue === undefined) return;
    const argument = v.getDotPath(issue) ?? 'options';
    throw new KommanderError(`the argument ${argument} is not valid: ${issue.message}`, {
      code: 'INVALID_ARGUMENT',
      details: { argument },
    });
  };
}

/** Runs whichever of `operations` a call names. The call is checked here again, because anybody may have written it. */
export function runnerOf(operations: readonly Operation[]): (state: State, call: Call) => unknown {
  const byKind = new Map(operations.map((each) => [each.kind, each]));
  return (state, call) => {
    const found = byKind.get(call?.kind);
    if (found === undefined) throw new Error('no recipe has such an operation');
    found.check(call);
    return found.run(state, call as never);
  };
}
