// The tables of the blog. Edit them in place: drizzle-kit writes the migration into `drizzle`.

import { integer, primaryKey, sqliteTable, text } from 'drizzle-orm/sqlite-core';

export const authors = sqliteTable('authors', {
  id: integer('id').primaryKey(),
  name: text('name').notNull().unique(),
});

export const articles = sqliteTable('articles', {
  id: integer('id').primaryKey(),
  authorId: integer('author_id')
    .notNull()
    .references(() => authors.id),
  slug: text('slug').notNull().unique(),
  title: text('title').notNull(),
  body: text('body'),
  publishedAt: integer('published_at', { mode: 'timestamp_ms' }).notNull(),
});

export const tags = sqliteTable(
  'tags',
  {
    articleId: integer('article_id')
      .notNull()
      .references(() => articles.id, { onDelete: 'cascade' }),
    name: text('name').notNull(),
  },
  (table) => [primaryKey({ columns: [table.articleId, table.name] })],
);
