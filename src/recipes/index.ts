// The public API of `kommander/recipes`. The recipes use nothing of the library but its public API.
// This entry alone stands above their routes, which it loads for a node that has a port.

import { recipeMachine as machine } from './node/machine.ts';

export type {
  MapChange,
  MapEntry,
  MapSetOptions,
  MapWriteOptions,
  ReplicatedMap,
  WatchOptions,
} from './maps/map.ts';
export type { KeepOptions, KeptEntry } from './maps/renewed-entries.ts';
export type { LeaderTask, LeaderTaskOptions, Task } from './node/leader-task.ts';
export { openRecipes, type Recipes, type RecipesOptions } from './recipes.ts';
export type * from './shared-types.ts';

/** Keeps the recipes. Give it to `openNode` in `machines`, and then call `openRecipes`. */
export const recipeMachine: typeof machine = Object.assign(machine, {
  _routes: async () => (await import('../recipe-routes/group.ts')).recipeGroup,
});
