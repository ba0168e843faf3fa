// The frame of the one page.

import type { ReactNode } from 'react';

export const metadata = { title: 'My list' };

export default function Layout({ children }: { children: ReactNode }) {
  return (
    <html lang="en">
      <body style={{ font: '1rem/1.8 system-ui', maxWidth: '30rem', margin: '3rem auto' }}>
        {children}
      </body>
    </html>
  );
}
