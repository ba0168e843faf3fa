// The server renders the list as it is now, and the browser then keeps it live.

import { headers } from 'next/headers';
import { getAuth } from '../lib/auth.ts';
import { lists } from '../lib/lists.ts';
import { node } from '../lib/node.ts';
import { List } from './list.tsx';
import { Login, Logout } from './login.tsx';

export default async function Page() {
  // This comes first, because it tells a build that the page cannot be rendered in advance.
  const request = { headers: await headers() };
  const session = await getAuth().api.getSession(request);
  if (session === null) return <Login />;
  const { id, email } = session.user;
  return (
    <main>
      <h1>{email}</h1>
      <List rendered={await node.service(lists).mine(undefined, { caller: id })} />
      <Logout />
    </main>
  );
}
