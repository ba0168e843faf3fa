// Finds the Maps of a state with the option `keyed`, while a command may be changing it.

import { types } from 'node:util';

/** The state itself if it is a Map, or else its fields that are. A wrong field is left out. */
export function keyedMapsIn(state: object): Map<unknown, unknown>[] {
  return types.isMap(state) ? [state] : Object.values(state).filter(types.isMap);
}
