// Gives the page of a user who is logged in a token for the public calls of the service.

import { createToken } from 'kommander/client';
import { getAuth } from '../../lib/auth.ts';
import { signWith } from '../../lib/node.ts';

export async function POST({ headers }: Request) {
  const session = await getAuth().api.getSession({ headers });
  if (session === null) return new Response('not logged in', { status: 401 });
  const { id } = session.user;
  return new Response(await createToken({ signWith, service: 'lists', write: '*', id }));
}
