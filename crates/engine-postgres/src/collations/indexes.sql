-- The indexes that depend on one of the collations $1: the number, the name, the schema, whether amcheck can
-- vouch for it, and whether it has an expression.
select c.oid, c.oid::regclass::text, relnamespace::regnamespace::text,
    amname = 'btree' and is_deterministic, trees <> ''
from pg_index join pg_class c on c.oid = indexrelid join pg_am a on a.oid = relam,
    concat(indexprs, indpred) trees,
    lateral (select array(select opcname::text from pg_opclass o where o.oid = any (indclass)) classes,
        not exists (select from pg_collation l where l.oid = any (indcollation) and not collisdeterministic)
        is_deterministic) x
where relkind = 'i' and relpersistence <> 't' and indisvalid and (
    indcollation::oid[] && $1 and (amname <> 'hash' or not is_deterministic)
        and not classes <@ '{gin_trgm_ops, gist_trgm_ops}'
    -- These compare the texts inside of a value.
    or amname = 'btree' and classes && '{jsonb_ops, record_ops, array_ops, range_ops, multirange_ops}'
    or exists (select from pg_attribute join pg_range on rngtypid = atttypid
        where attrelid = c.oid and rngcollation = any ($1))
    -- Only a B-tree has a cheap check. Any other index counts if it has one of the operators <, <=, > and >=.
    or trees ~ (':inputcollid (' || array_to_string($1, '|') || ') ')
        and (amname = 'btree' or trees ~ ':opno 66[4-7] ')
    or 1 = any ($1) and classes::text ~ 'tsvector|trgm')
order by indisunique desc, relpages
