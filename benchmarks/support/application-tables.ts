// The SQL of `benchmarks/application.ts`, which its nodes run, and a plain database beside them.

/** The rows that `fillSql` inserts. */
export const portionRows = 2_000;

export const tablesSql: string = `
  CREATE TABLE authors (id INTEGER PRIMARY KEY);
  INSERT INTO authors VALUES (1);
  CREATE TABLE articles (id INTEGER PRIMARY KEY, author INTEGER REFERENCES authors, title TEXT,
    body TEXT, likes INTEGER, tag INTEGER)`;

/** Takes the id of the first row. Four rows fill a page. */
export const fillSql: string = `
  WITH RECURSIVE places (at) AS (SELECT 0 UNION ALL SELECT at + 1 FROM places LIMIT ${portionRows}),
    ids (id) AS (SELECT at + ? FROM places)
  INSERT INTO articles SELECT id, 1, 'Article ' || (id * 7919 % 1000003), printf('%.*c', 960, '.'), 0, id % 1000 FROM ids`;

export const indexSql = 'CREATE INDEX articles_by_title ON articles (title)';
