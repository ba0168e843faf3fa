// The service of the blog: one state in SQLite, with joins, unique columns and a foreign key. Edit
// it in place, and run `kommander freeze blog.ts` before each deployment.

import { desc, eq, lt } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/durable-sqlite';
import { command, defineMachine, query } from 'kommander';
import { type Database, drizzleClient } from 'kommander/sqlite';
import * as v from 'valibot';
import { versions } from './blog.versions/index.js';
import { articles, authors, tags } from './tables.ts';

const Name = v.pipe(v.string(), v.minLength(1), v.maxLength(200));
const Article = v.object({
  author: Name,
  slug: Name,
  title: Name,
  body: v.optional(v.pipe(v.string(), v.maxLength(100_000)), ''),
  tags: v.optional(v.pipe(v.array(Name), v.maxLength(20)), []),
});
const Page = v.object({ before: v.optional(v.pipe(v.number(), v.safeInteger())) });

const orm = (db: Database) => drizzle(drizzleClient(db));

function articleAt(db: Database, slug: string) {
  return orm(db).select().from(articles).where(eq(articles.slug, slug)).get();
}

export const blog = defineMachine({
  ...versions,
  commands: {
    publish: command({ input: Article, public: true }, (db, given, context) => {
      const { author, tags: names, ...article } = given;
      if (articleAt(db, article.slug)) return context.refuse('SLUG_TAKEN');
      const { id: authorId } =
        orm(db).select().from(authors).where(eq(authors.name, author)).get() ??
        orm(db).insert(authors).values({ name: author }).returning().get();
      const row = { ...article, authorId, publishedAt: new Date(context.timeMs) };
      const { id } = orm(db).insert(articles).values(row).returning({ id: articles.id }).get();
      for (const name of new Set(names)) orm(db).insert(tags).values({ articleId: id, name }).run();
      return { id };
    }),
    remove: command({ input: Name, public: true }, (db, slug, context) => {
      if (!articleAt(db, slug)) return context.refuse('NOT_FOUND');
      return void orm(db).delete(articles).where(eq(articles.slug, slug)).run();
    }),
  },
  queries: {
    article: query({ input: Name, public: true }, (db, slug, context) => {
      const article = articleAt(db, slug);
      if (!article) return context.refuse('NOT_FOUND');
      const own = orm(db).select().from(tags).where(eq(tags.articleId, article.id)).all();
      return { ...article, tags: own.map(({ name }) => name) };
    }),
    latest: query({ input: Page, public: true }, (db, { before = Number.MAX_SAFE_INTEGER }) =>
      orm(db)
        .select({ id: articles.id, slug: articles.slug, title: articles.title, by: authors.name })
        .from(articles)
        .innerJoin(authors, eq(authors.id, articles.authorId))
        .where(lt(articles.id, before))
        .orderBy(desc(articles.id))
        .limit(20)
        .all(),
    ),
    // `author_id` has no index, so this reads all articles for each author. The README adds one.
    authors: query({ public: true }, (db) =>
      orm(db)
        .select({
          name: authors.name,
          articleCount: orm(db).$count(articles, eq(articles.authorId, authors.id)),
        })
        .from(authors)
        .orderBy(authors.name)
        .all(),
    ),
  },
});
