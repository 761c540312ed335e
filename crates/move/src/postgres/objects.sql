-- The objects of one database, for catalog.rs. Each query comes after OF_USERS, and ACL(list, kind, owner)
-- stands for the sorted rights. A text that may have any bytes is read as its hash.
--- database
select 'itself', datdba::regrole "owner", pg_encoding_to_char(encoding) "encoding", datcollate, datctype,
    coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale') locale, datistemplate,
    case when datname <> 'postgres' then datconnlimit end connection_limit, ACL(datacl, 'd', datdba) rights
from pg_database d where datname = current_database()
--- setting
select split_part(c, '=', 1) || coalesce(' of ' || nullif(setrole, 0)::regrole, ''),
    substr(c, strpos(c, '=') + 1)
from pg_db_role_setting join pg_database d on d.oid = setdatabase, unnest(setconfig) c
where datname = current_database() and (setrole <> 0 or c !~ '^default_transaction_read_only=')
--- schema
select oid::regnamespace, nspowner::regrole "owner", ACL(nspacl, 'n', nspowner) rights
from pg_namespace where oid in (table ns) and (tableoid, oid) not in (table ext)
--- extension
select extname, extnamespace::regnamespace "schema" from pg_extension
where extname <> 'pg_stat_statements' or current_database() <> 'postgres'
--- table
select c.oid::regclass, relkind kind, relpersistence persistence, relowner::regrole "owner",
    ACL(relacl, 'r', relowner) rights, relrowsecurity row_security, relforcerowsecurity forced_row_security,
    relreplident replica_identity, array(select unnest(reloptions) order by 1) "options",
    array(select inhparent::regclass from pg_inherits where inhrelid = c.oid order by inhseqno) parents,
    (select array(select unnest(ftoptions) order by 1) from pg_foreign_table where ftrelid = c.oid) place,
    md5(concat(pg_get_expr(relpartbound, c.oid), pg_get_partkeydef(c.oid), array(select attname
        from pg_attribute where attrelid = c.oid and attnum > 0 and not attisdropped order by attnum)))
        definition
from pg_class c where c.oid in (table rel) and relkind in ('r', 'p', 'f')
--- view
select oid::regclass, relkind kind, relowner::regrole "owner", ACL(relacl, 'r', relowner) rights,
    array(select unnest(reloptions) order by 1) "options", relispopulated being_filled,
    md5(pg_get_viewdef(oid)) definition
from pg_class where oid in (table rel) and relkind in ('v', 'm')
--- column
select format('%s.%I', attrelid::regclass, attname),
    case when relkind in ('r', 'p', 'f') then attrelid::regclass end parent,
    format_type(atttypid, atttypmod) "type", attnotnull not_null,
    case when atttypid <> 'name'::regtype then collname end "collation",
    concat(case when not relispartition then attidentity end, a.attgenerated) generation,
    md5(pg_get_expr(adbin, adrelid)) definition,
    /* PostgreSQL 17.12 keeps a number of its own among the options. */
    concat(attstorage, a.attcompression, nullif(attstattarget, -1),
        array(select o from unnest(attoptions) o where o !~ '^pg_')) "storage",
    case when cardinality(attacl) > 0 then ACL(attacl, 'c', relowner) end rights
from pg_attribute a join pg_class c on c.oid = attrelid left join pg_collation l on l.oid = attcollation
    left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
where c.oid in (table rel) and relkind not in ('i', 'I', 'S') and attnum > 0 and not attisdropped
--- index
select indexrelid::regclass, indisunique uniqueness, indisreplident replica_identity,
    md5(pg_get_indexdef(indexrelid)) definition
from pg_index where indrelid in (table rel) and indisvalid
--- constraint
select format('%s.%I', coalesce(nullif(conrelid, 0)::regclass::text, contypid::regtype::text), conname),
    nullif(conrelid, 0)::regclass parent, contype kind, convalidated validity,
    md5(pg_get_constraintdef(k.oid)) definition
from pg_constraint k
where contype not in ('n', 't') and k.conparentid = 0 and (conrelid in (table rel) or contypid <> 0
    and connamespace in (table ns) and ('pg_type'::regclass::oid, contypid) not in (table ext))
--- sequence
select c.oid::regclass, relowner::regrole "owner", ACL(relacl, 's', relowner) rights,
    (seqtypid, seqstart, seqincrement, seqmin, seqmax, seqcache, seqcycle) "options",
    array(select refobjid::regclass from pg_depend where (classid, objid, refclassid) =
        (c.tableoid, c.oid, c.tableoid)) "table"
from pg_sequence join pg_class c on c.oid = seqrelid where c.oid in (table rel)
--- routine
select p.oid::regprocedure, proowner::regrole "owner", ACL(proacl, 'f', proowner) rights, md5(prosrc) body,
    (p.prokind, lanname, provolatile, proisstrict, proparallel, proleakproof, procost, prorows) "options",
    prosecdef and array_position(proconfig, 'application_name=trine_move') is null "security",
    array(select c from unnest(proconfig) c where c !~ 'trine_move$') settings,
    md5(concat(pg_get_function_arguments(p.oid), pg_get_function_result(p.oid),
        case when prosrc = '' then substring(pg_get_functiondef(p.oid) from '\n(?:BEGIN ATOMIC|RETURN ).*')
        end, (select (aggtransfn, aggfinalfn, agginitval) from pg_aggregate where aggfnoid = p.oid)))
        definition
from pg_proc p join pg_language l on l.oid = prolang
where pronamespace in (table ns) and not exists (select from pg_depend
    where (classid, objid) = (p.tableoid, p.oid) and deptype in ('e', 'i'))
--- type
select t.oid::regtype, typtype kind, typowner::regrole "owner", ACL(typacl, 'T', typowner) rights,
    (format_type(typbasetype, typtypmod), typnotnull, rngsubtype::regtype) base,
    md5(array(select enumlabel from pg_enum where enumtypid = t.oid order by enumsortorder)::text) labels,
    md5(pg_get_expr(typdefaultbin, 0)) definition
from pg_type t left join pg_range on rngtypid = t.oid
where typnamespace in (table ns) and not exists (select from pg_depend
    where (classid, objid) = (t.tableoid, t.oid) and deptype in ('e', 'i'))
--- trigger
select format('%s.%I', tgrelid::regclass, tgname), tgenabled = 'D' being_enabled,
    md5(pg_get_triggerdef(t.oid)) definition
from pg_trigger t where tgrelid in (table rel) and not tgisinternal and t.tgparentid = 0
union all select distinct format('%s.(of a foreign key, disabled)', tgrelid::regclass), true, ''
from pg_trigger where tgrelid in (table rel) and tgisinternal and tgconstraint <> 0 and tgenabled = 'D'
--- event trigger
select evtname, (evtevent, evttags, evtfoid::regproc) "options", evtenabled = 'D' being_enabled
from pg_event_trigger where (tableoid, oid) not in (table ext)
--- rule
select format('%s.%I', ev_class::regclass, rulename), ev_enabled being_enabled,
    md5(pg_get_ruledef(oid)) definition
from pg_rewrite where ev_class in (table rel) and rulename <> '_RETURN'
--- policy
select format('%s.%I', polrelid::regclass, polname), (polcmd, polpermissive) kind,
    array(select r::regrole::text collate "C" from unnest(polroles) r order by 1) roles,
    md5((pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid))::text) definition
from pg_policy where polrelid in (table rel)
--- default rights
select format('%s of %s (%s)', defaclnamespace::regnamespace, defaclrole::regrole, defaclobjtype),
    ACL(defaclacl, 'r', defaclrole) rights
from pg_default_acl
--- foreign server
select srvname, array(select unnest(srvoptions) order by 1) "options", ACL(srvacl, 'S', srvowner) rights
from pg_foreign_server
--- user mapping
select format('%I for %I', srvname, usename), case when umoptions is null
    and current_setting('is_superuser') = 'off' then '{hidden}'
    else array(select unnest(umoptions) order by 1) end "options (which the source may hide)"
from pg_user_mappings
--- publication
select pubname, (puballtables, pubinsert, pubupdate, pubdelete) "options", array(select
    prrelid::regclass::text collate "C" from pg_publication_rel where prpubid = p.oid order by 1) "tables"
from pg_publication p where pubname !~ '^trine_move_'
--- comment
select format('%s (%s)', o.identity, o.type), md5(description) "text"
from pg_description, pg_identify_object(classoid, objoid, objsubid) o
where objoid >= 16384 and (classoid, objoid) not in (table ext) and o.identity <> 'public'
    and o.type not in ('extension', 'subscription') and coalesce(o.schema, '') !~ '^pg_temp'
--- large objects
select '*' from pg_largeobject_metadata limit 1
--- object
-- Each further kind, also of a later version, by the list in which the server itself has all objects.
select format('%s (%s)', o.identity, o.type)
from (select classid, objid from pg_depend where objid >= 16384 and classid not in (select oid from pg_class
        where relnamespace = 11 and relname ~ ('^pg_(class|type|proc|constraint|attrdef|trigger|rewrite|'
            'policy|publication.*|subscription|default_acl|amop|amproc|extension|event_trigger)$'))
    group by 1, 2 having not bool_or(deptype in ('e', 'i'))) d, pg_identify_object(classid, objid, 0) o
where coalesce(o.schema, '') !~ '^pg_temp'
