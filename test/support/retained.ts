// What this thread retains after a full garbage collection. Counts are steadier than the bytes of
// the heap, which also grow while V8 compiles. It needs Linux.

import { EventEmitter, getEventListeners } from 'node:events';
import { readdirSync } from 'node:fs';
import { Session } from 'node:inspector/promises';
import { types } from 'node:util';

export interface Retained {
  objects: number;
  /** Of arrays, maps and sets, which may grow by strings and numbers alone. */
  items: number;
  listeners: number;
  timers: number;
  descriptors: number;
}

export async function retained(): Promise<Retained> {
  // Only the inspector can list the objects of the heap, and it reaches only what is global.
  Object.assign(globalThis, { countRetained });
  const session = new Session();
  session.connect();
  try {
    const root = await session.post('Runtime.evaluate', { expression: 'Object.prototype' });
    const prototypeObjectId = root.result.objectId ?? '';
    const { objects } = await session.post('Runtime.queryObjects', { prototypeObjectId });
    const { result, exceptionDetails } = await session.post('Runtime.callFunctionOn', {
      objectId: objects.objectId,
      functionDeclaration: 'function () { return countRetained(this); }',
      returnByValue: true,
    });
    if (exceptionDetails !== undefined) throw new Error(exceptionDetails.exception?.description);
    return result.value as Retained;
  } finally {
    session.disconnect();
  }
}

function countRetained(all: readonly object[]): Retained {
  const descriptors = readdirSync('/proc/self/fd').length;
  const counts = { objects: all.length, items: 0, listeners: 0, timers: 0, descriptors };
  for (const each of all) {
    // Prototypes have no state.
    if (Object.hasOwn(each, 'constructor')) continue;
    if (Array.isArray(each)) counts.items += Object.keys(each).length;
    else if (types.isMap(each) || types.isSet(each)) counts.items += (each as Set<unknown>).size;
    else if (each instanceof AbortSignal)
      counts.listeners += getEventListeners(each, 'abort').length;
    else if (each instanceof EventEmitter)
      for (const name of each.eventNames()) counts.listeners += each.listenerCount(name);
    else if (Object.hasOwn(each, '_onTimeout') && !Reflect.get(each, '_destroyed'))
      counts.timers += 1;
  }
  return counts;
}
