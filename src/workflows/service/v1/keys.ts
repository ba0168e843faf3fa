// The names of the service, its shards and its runs. They are stored, so all versions share them.

import { crc32 } from 'node:zlib';
import { must } from '../../../base/assert.ts';

/**
 * The name by which messages and clients address the service, and its key in the option `machines`.
 */
export const serviceName = 'workflows';

const shardCount = 32;

/** The prefix lets an access token of the HTTP port cover the workflows and nothing else. */
export const shardKeys = Array.from({ length: shardCount }, (_, at) => `workflows:${at}`);

/** The key of the shard that has a run or a place. It must never change. */
export function shardOf(text: string): string {
  return must(shardKeys[crc32(text) % shardCount], 'every remainder has a shard');
}

/** How callers name a run. */
export interface RunName {
  readonly workflow: string;
  readonly id: string;
}

/** `WORKFLOW/ID`. */
export function keyOf({ workflow, id }: RunName): string {
  return `${workflow}/${id}`;
}

/** The reverse of `keyOf`: the name of a workflow has no slash. */
export function nameOf(key: string): RunName {
  const at = key.indexOf('/');
  return { workflow: key.slice(0, at), id: key.slice(at + 1) };
}

/** The ways to find the shard of a call in its input. */
export const byName = (name: RunName): string => shardOf(keyOf(name));
export const byRun = (input: { readonly run: string }): string => shardOf(input.run);
export const byShard = (input: { readonly shard: string }): string => input.shard;

/** Begins the name of a step's undo. */
export const undoPrefix = 'undo:';
