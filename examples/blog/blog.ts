// The service of the blog: one state in SQLite, with joins, unique columns and a foreign key. Edit
// it in place, and run `kommander freeze blog.ts` before each deployment.

import { desc, eq, lt, sql } from 'drizzle-orm';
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

/** Drizzle takes longer to build a statement than SQLite to run it, so each is built once. */
function prepare(db: Database) {
  const orm = drizzle(drizzleClient(db));
  const [id, name, slug] = [
    sql.placeholder('id'),
    sql.placeholder('name'),
    sql.placeholder('slug'),
  ];
  return {
    article: orm.select().from(articles).where(eq(articles.slug, slug)).prepare(),
    author: orm.select().from(authors).where(eq(authors.name, name)).prepare(),
    tags: orm.select().from(tags).where(eq(tags.articleId, id)).prepare(),
    addArticle: orm
      .insert(articles)
      .values({
        slug,
        authorId: sql.placeholder('authorId'),
        title: sql.placeholder('title'),
        body: sql.placeholder('body'),
        publishedAt: sql.placeholder('publishedAt'),
      })
      .returning({ id: articles.id })
      .prepare(),
    addAuthor: orm.insert(authors).values({ name }).returning().prepare(),
    addTag: orm.insert(tags).values({ articleId: id, name }).prepare(),
    removeArticle: orm.delete(articles).where(eq(articles.slug, slug)).prepare(),
    latest: orm
      .select({ id: articles.id, slug: articles.slug, title: articles.title, by: authors.name })
      .from(articles)
      .innerJoin(authors, eq(authors.id, articles.authorId))
      .where(lt(articles.id, id))
      .orderBy(desc(articles.id))
      .limit(20)
      .prepare(),
    // `author_id` has no index, so this reads all articles for each author. The README adds one.
    authors: orm
      .select({
        name: authors.name,
        articleCount: orm.$count(articles, eq(articles.authorId, authors.id)),
      })
      .from(authors)
      .orderBy(authors.name)
      .prepare(),
  };
}

/** Each replica has one `db`. */
const prepared = new WeakMap<Database, ReturnType<typeof prepare>>();

function statements(db: Database): ReturnType<typeof prepare> {
  const known = prepared.get(db) ?? prepare(db);
  prepared.set(db, known);
  return known;
}

export const blog = defineMachine({
  ...versions,
  commands: {
    publish: command({ input: Article, public: true }, (db, given, context) => {
      const { article, author, addArticle, addAuthor, addTag } = statements(db);
      if (article.get(given)) return context.refuse('SLUG_TAKEN');
      const writer = author.get({ name: given.author }) ?? addAuthor.get({ name: given.author });
      const publishedAt = new Date(context.timeMs);
      const { id } = addArticle.get({ ...given, authorId: writer.id, publishedAt });
      for (const name of new Set(given.tags)) addTag.run({ id, name });
      return { id };
    }),
    remove: command({ input: Name, public: true }, (db, slug, context) => {
      if (!statements(db).article.get({ slug })) return context.refuse('NOT_FOUND');
      return void statements(db).removeArticle.run({ slug });
    }),
  },
  queries: {
    article: query({ input: Name, public: true }, (db, slug, context) => {
      const article = statements(db).article.get({ slug });
      if (!article) return context.refuse('NOT_FOUND');
      const own = statements(db).tags.all({ id: article.id });
      return { ...article, tags: own.map(({ name }) => name) };
    }),
    latest: query({ input: Page, public: true }, (db, { before = Number.MAX_SAFE_INTEGER }) =>
      statements(db).latest.all({ id: before }),
    ),
    authors: query({ public: true }, (db) => statements(db).authors.all()),
  },
});
