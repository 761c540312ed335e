-- The columns of the catalogs differ between versions, so they are read as JSON.
with db as (
    select to_jsonb(d) j, case when datcollate !~* '^C[.]' or to_jsonb(d) ? 'datlocprovider' then
        DEFAULT_VERSION end actual
    from pg_database d where datname = current_database()
), used (oid, provider, locale, options, recorded, actual, is_recorded, object) as (
    select 100::oid, coalesce(j ->> 'datlocprovider', 'c'),
        coalesce(j ->> 'datlocale', j ->> 'daticulocale', j ->> 'datcollate'), j ->> 'daticurules',
        j ->> 'datcollversion', actual, j ? 'datcollversion' or j ->> 'datcollate' ~* '^C[.]',
        format('database %I refresh collation', current_database())
    from db
    union all
    select oid, collprovider::text, coalesce(j ->> 'colllocale', j ->> 'colliculocale', j ->> 'collcollate'),
        nullif(concat(j ->> 'collicurules', case when not collisdeterministic then 'nondeterministic' end), ''),
        collversion, pg_collation_actual_version(oid), true, format('collation %s refresh', oid::regcollation)
    from pg_collation c, to_jsonb(c) j
    where collprovider <> 'd' and oid = any (array(select distinct refobjid from pg_depend
        where refclassid = 'pg_collation'::regclass and deptype = 'n'))
)
-- Never change the sample: each cluster would check all of its indexes.
select oid, concat_ws(' ', case provider when 'i' then 'ICU' else 'libc' end, locale, options,
        getdatabaseencoding()),
    format($$select concat_ws('/', %L, left(encode(sha256(string_agg(n::text, ' '
            order by t collate %s, n)::bytea), 'hex'), 12))
        from (select n, chr(n) t from (select generate_series(32, 591) union all
                select generate_series(592, 55295, 211) union all
                select generate_series(57344, 196607, 997)) points (n) where n <= %s
            union all select -n, substr(s, n / 49 + 1, 1) || substr(s, n / 7 %% 7 + 1, 1) ||
                substr(s, n %% 7 + 1, 1) from generate_series(0, 342) n, concat('aAb1- _') s) sample$$,
        actual, oid::regcollation, case when getdatabaseencoding() = 'UTF8' then 196607
            when pg_encoding_max_length(pg_char_to_encoding(getdatabaseencoding())) = 1 then 255 else 127 end),
    case when is_recorded then recorded is not distinct from actual end,
    case when recorded <> actual then format('alter %s version', object) end
from used where provider = 'i' or provider = 'c' and locale not in ('C', 'POSIX')
union all
-- From version 18 on, text search and pg_trgm fold case by the database's collation, not by the C library.
select 1, 'for text search', format('select %L', case when current_setting('server_version_num')::int < 180000
    then 'libc' else 'the default' end), true, null
from db where j ->> 'datlocprovider' <> 'c'
