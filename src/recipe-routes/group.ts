// The routes of the recipes. A port has them if its node has the machine of the recipes.

import type { RouteGroup } from '../http/group.ts';
import { serveRecipes } from '../recipes/node/remote-recipes.ts';
import { callAlone, recipeOperations } from './calls.ts';
import type { RecipeService } from './request.ts';
import { recipeRoutes } from './routes.ts';

export const recipeGroup: RouteGroup<RecipeService> = {
  routes: { 'POST /v1/recipes': { answer: callAlone, openTo: 'key-holders' }, ...recipeRoutes },
  parameters: { name: '.+', id: '[^/]{1,64}' },
  open: (served) => ({ ...served, recipes: serveRecipes(served.node, served.clock) }),
  operationsOf: recipeOperations,
  close: ({ recipes }) => recipes.close(),
};
