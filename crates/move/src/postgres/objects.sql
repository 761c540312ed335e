-- The objects of one database, for catalog.rs. Each query comes after OF_USERS, and ACL(list, kind, owner)
-- stands for the sorted rights. A text that may have any bytes is read as its hash.
-- REST(catalog alias exceptions) stands for all further columns that the server has in this catalog: those
-- that the query names nowhere, and that have no OIDs.
--- database
select 'itself', datdba::regrole "owner", pg_encoding_to_char(encoding) "encoding", datcollate, datctype,
    coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale') definition, datistemplate,
    case when datname <> 'postgres' then datconnlimit end connection_limit, ACL(datacl, 'd', datdba) rights,
    md5(shobj_description(d.oid, 'pg_database')) "comment" REST(pg_database d datcollversion dathasloginevt)
from pg_database d where datname = current_database()
--- setting
select split_part(c, '=', 1) || coalesce(' of ' || nullif(setrole, 0)::regrole, ''),
    substr(c, strpos(c, '=') + 1)
from pg_db_role_setting join pg_database d on d.oid = setdatabase, unnest(setconfig) c
where datname = current_database() and (setrole <> 0 or c !~ '^default_transaction_read_only=')
--- schema
select oid::regnamespace, nspowner::regrole "owner", ACL(nspacl, 'n', nspowner) rights REST(pg_namespace n)
from pg_namespace n where oid in (table ns) and (tableoid, oid) not in (table ext)
--- extension
select extname, extnamespace::regnamespace "schema" from pg_extension
where extnamespace::regnamespace::text <> 'trine_statistics'
--- table
select c.oid::regclass, relkind kind, relpersistence persistence, relowner::regrole "owner",
    ACL(relacl, 'r', relowner) rights, relrowsecurity row_security, relforcerowsecurity forced_row_security,
    relreplident replica_identity, array(select unnest(reloptions) order by 1) "options",
    array(select inhparent::regclass from pg_inherits where inhrelid = c.oid order by inhseqno) parents,
    (select (srvname, array(select unnest(ftoptions) order by 1)) from pg_foreign_table
        join pg_foreign_server s on s.oid = ftserver where ftrelid = c.oid) foreign_options,
    (select amname from pg_am where oid = relam and amname <> 'heap') access_method,
    reloftype::regtype "type",
    md5(concat(pg_get_expr(relpartbound, c.oid), pg_get_partkeydef(c.oid), array(select attname
        from pg_attribute where attrelid = c.oid and attnum > 0 and not attisdropped order by attnum)))
        definition
    REST(pg_class c relpages reltuples relallvisible relallfrozen relnatts relchecks relhasindex relhasrules
        relhastriggers relhassubclass)
from pg_class c where c.oid in (table rel) and relkind in ('r', 'p', 'f')
--- view
select oid::regclass, relkind kind, relowner::regrole "owner", ACL(relacl, 'r', relowner) rights,
    array(select unnest(reloptions) order by 1) "options", relispopulated being_filled,
    md5(pg_get_viewdef(oid)) definition, (select bool_and(has_table_privilege(relowner, refobjid, 'select'))
        from pg_rewrite r join pg_depend on (classid, objid, refclassid) = (r.tableoid, r.oid, c.tableoid)
        where ev_class = c.oid and refobjid <> c.oid) is not false being_readable
from pg_class c where oid in (table rel) and relkind in ('v', 'm')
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
    case when cardinality(attacl) > 0 then ACL(attacl, 'c', relowner) end rights,
    array(select unnest(attfdwoptions) order by 1) foreign_options
    REST(pg_attribute a attndims atthasdef atthasmissing attlen attbyval attalign)
from pg_attribute a join pg_class c on c.oid = attrelid left join pg_collation l on l.oid = attcollation
    left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
where c.oid in (table rel) and relkind not in ('i', 'I', 'S') and attnum > 0 and not attisdropped
--- index
select indexrelid::regclass, indisunique uniqueness, indisreplident replica_identity,
    md5(pg_get_indexdef(indexrelid)) definition REST(pg_index i indcheckxmin)
from pg_index i where indrelid in (table rel) and indisvalid
--- constraint
select format('%s.%I', coalesce(nullif(conrelid, 0)::regclass::text, contypid::regtype::text), conname),
    nullif(conrelid, 0)::regclass parent, contype kind, convalidated validity,
    md5(pg_get_constraintdef(k.oid)) definition REST(pg_constraint k connoinherit consrc)
from pg_constraint k
where contype not in ('n', 't') and k.conparentid = 0 and (conrelid in (table rel) or contypid <> 0
    and connamespace in (table ns) and ('pg_type'::regclass::oid, contypid) not in (table ext))
--- sequence
select c.oid::regclass, relowner::regrole "owner", ACL(relacl, 's', relowner) rights,
    (seqtypid, seqstart, seqincrement, seqmin, seqmax, seqcache, seqcycle) "options",
    array(select refobjid::regclass from pg_depend where (classid, objid, refclassid) =
        (c.tableoid, c.oid, c.tableoid)) "table", relpersistence persistence REST(pg_sequence s)
from pg_sequence s join pg_class c on c.oid = seqrelid where c.oid in (table rel)
--- routine
select p.oid::regprocedure, proowner::regrole "owner", ACL(proacl, 'f', proowner) rights, md5(prosrc) body,
    (p.prokind, lanname, provolatile, proisstrict, proparallel, proleakproof, procost, prorows) "options",
    prosecdef and array_position(proconfig, 'application_name=trine_move') is null "security",
    array(select c from unnest(proconfig) c where c !~ 'trine_move$') set_options,
    md5(concat(pg_get_function_arguments(p.oid), pg_get_function_result(p.oid),
        case when prosrc = '' then substring(pg_get_functiondef(p.oid) from '\n(?:BEGIN ATOMIC|RETURN ).*')
        end, (select (aggtransfn, aggfinalfn, agginitval) from pg_aggregate where aggfnoid = p.oid)))
        definition,
    aggsortop::regoperator sort_operator REST(pg_proc p proargmodes proargnames) REST(pg_aggregate g)
from pg_proc p join pg_language l on l.oid = prolang left join pg_aggregate g on g.aggfnoid = p.oid
where pronamespace in (table ns) and not exists (select from pg_depend
    where (classid, objid) = (p.tableoid, p.oid) and deptype in ('e', 'i'))
--- type
select t.oid::regtype, typtype kind, typowner::regrole "owner", ACL(typacl, 'T', typowner) rights,
    (format_type(typbasetype, typtypmod), typnotnull, rngsubtype::regtype) base,
    md5(array(select enumlabel from pg_enum where enumtypid = t.oid order by enumsortorder)::text) labels,
    md5(pg_get_expr(typdefaultbin, 0)) definition,
    (select collname from pg_collation where oid in (rngcollation, typcollation) and oid >= 16384) "collation"
    REST(pg_type t typndims typdefault) REST(pg_range r)
from pg_type t left join pg_range r on rngtypid = t.oid
where typnamespace in (table ns) and not exists (select from pg_depend
    where (classid, objid) = (t.tableoid, t.oid) and deptype in ('e', 'i'))
--- trigger
select format('%s.%I', tgrelid::regclass, tgname), tgenabled = 'D' being_enabled,
    md5(pg_get_triggerdef(t.oid)) definition REST(pg_trigger t)
from pg_trigger t where tgrelid in (table rel) and not tgisinternal and t.tgparentid = 0
--- disabled trigger of a foreign key in
select distinct tgrelid::regclass
from pg_trigger where tgrelid in (table rel) and tgisinternal and tgconstraint <> 0 and tgenabled = 'D'
--- event trigger
select evtname, (evtevent, evttags, evtfoid::regproc) "options", evtenabled = 'D' being_enabled
    REST(pg_event_trigger e)
from pg_event_trigger e where (tableoid, oid) not in (table ext)
--- rule
select format('%s.%I', ev_class::regclass, rulename), ev_enabled being_enabled,
    md5(pg_get_ruledef(oid)) definition REST(pg_rewrite r)
from pg_rewrite r where ev_class in (table rel) and rulename <> '_RETURN'
--- policy
select format('%s.%I', polrelid::regclass, polname), (polcmd, polpermissive) kind,
    array(select r::regrole::text collate "C" from unnest(polroles) r order by 1) roles,
    md5((pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid))::text) definition
    REST(pg_policy p)
from pg_policy p where polrelid in (table rel)
--- default rights
select format('%s of %s (%s)', defaclnamespace::regnamespace, defaclrole::regrole, defaclobjtype),
    ACL(defaclacl, 'r', defaclrole) rights
from pg_default_acl
--- right
-- On the objects of the server and of extensions. Each version has its own rights for PUBLIC and for the
-- predefined roles, so only their changes count.
select format('%s %s on %s %s for %s', verb, privilege_type || case when is_grantable then '*' else '' end,
    o.type, o.identity, coalesce(nullif(grantee, 0)::regrole::text, 'public')), grantee::regrole, o.identity
from (select tableoid, oid, 0, relowner, coalesce(relacl, case when oid >= 16384
            and relkind in ('r', 'p', 'v', 'm') then acldefault('r', relowner) end), 'r' from pg_class
        union all select c.tableoid, c.oid, attnum, relowner, attacl, 'c' from pg_attribute
            join pg_class c on c.oid = attrelid where not attisdropped
        union all select tableoid, oid, 0, proowner, proacl, 'f' from pg_proc
        union all select tableoid, oid, 0, typowner, typacl, 'T' from pg_type
        union all select tableoid, oid, 0, nspowner, nspacl, 'n' from pg_namespace where nspname <> 'public'
        union all select tableoid, oid, 0, lanowner, lanacl, 'l' from pg_language
        union all select tableoid, oid, 0, fdwowner, fdwacl, 'F' from pg_foreign_data_wrapper
    ) x (class, id, sub, owner, list, kind)
    left join pg_init_privs on (classoid, objoid, objsubid) = (class, id, sub),
    /* The server does not record the first rights in information_schema. */
    coalesce(initprivs, case when id < 16384 and kind in ('r', 'n') then
        array[makeaclitem(0, owner, case kind when 'r' then 'SELECT' else 'USAGE' end, false)] end,
        acldefault(kind::"char", owner)) initial,
    lateral (with given as (select grantee, privilege_type, is_grantable from aclexplode(nullif(list, '{}'))),
        usual as (select grantee, privilege_type, is_grantable from aclexplode(nullif(initial, '{}'))
            where grantee < 16384)
        select 'granted' verb, * from (table given except table usual) g
        union all select 'revoked', * from (table usual except table given) u) e,
    pg_identify_object(class, id, sub) o
where list is not null and (id < 16384 or (class, id) in (table ext)) and privilege_type <> 'NEW_RIGHT'
    and grantee::regrole::text not in CLUSTER_ROLES and grantee <> 10
    and (grantee <> owner or owner not in (select oid from pg_roles where rolsuper))
--- foreign-data wrapper
select fdwname, array(select unnest(fdwoptions) order by 1) "options",
    (fdwhandler::regproc, fdwvalidator::regproc) "functions" REST(pg_foreign_data_wrapper w)
from pg_foreign_data_wrapper w where (tableoid, oid) not in (table ext)
--- foreign server
select srvname, array(select unnest(srvoptions) order by 1) "options", ACL(srvacl, 'S', srvowner) rights,
    srvowner::regrole "owner" REST(pg_foreign_server s)
from pg_foreign_server s where (tableoid, oid) not in (table ext)
--- user mapping
select format('%I for %I', srvname, usename), case when umoptions is null
    and current_setting('is_superuser') = 'off' then '{hidden}'
    else array(select unnest(umoptions) order by 1) end "options (which the source may hide)"
from pg_user_mappings
--- publication
select pubname, pubowner::regrole "owner" REST(pg_publication p)
from pg_publication p where pubname !~ '^trine_move_'
--- published table
select format('%s in %I', prrelid::regclass, pubname), md5(pg_get_expr(r.prqual, prrelid)) definition,
    array(select attname from pg_attribute where attrelid = prrelid and attnum = any (r.prattrs) order by 1)
        "columns" REST(pg_publication_rel r)
from pg_publication_rel r join pg_publication p on p.oid = prpubid where pubname !~ '^trine_move_'
--- collation
select format('%s.%I', collnamespace::regnamespace, collname), case collprovider when 'c' then collctype end
    ctype, coalesce(to_jsonb(l) ->> 'colllocale', to_jsonb(l) ->> 'colliculocale', collcollate) definition,
    collprovider provider REST(pg_collation l collversion collencoding)
from pg_collation l where collnamespace in (table ns) and (tableoid, oid) not in (table ext)
--- operator
select oid::regoperator, oprcom::regoperator commutator, oprnegate::regoperator negator REST(pg_operator o)
from pg_operator o where oid >= 16384 and (tableoid, oid) not in (table ext)
--- cast
select format('%s as %s', castsource::regtype, casttarget::regtype), castfunc::regprocedure "function"
    REST(pg_cast c)
from pg_cast c where oid >= 16384 and not exists (select from pg_depend
    where (classid, objid) = (c.tableoid, c.oid) and deptype in ('e', 'i'))
--- text search dictionary
select oid::regdictionary, md5(dictinitoption) definition REST(pg_ts_dict d)
from pg_ts_dict d where oid >= 16384 and (tableoid, oid) not in (table ext)
--- text search configuration
select oid::regconfig, md5(array(select (maptokentype, mapdict::regdictionary) from pg_ts_config_map
    where mapcfg = c.oid order by maptokentype, mapseqno)::text) "mapping"
from pg_ts_config c where oid >= 16384 and (tableoid, oid) not in (table ext)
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
            'policy|publication(_rel)?|subscription|default_acl|amop|amproc|extension|event_trigger|'
            'foreign_data_wrapper|collation|operator|cast|ts_dict|ts_config)$'))
    group by 1, 2 having not bool_or(deptype in ('e', 'i'))
    /* No dump has these. */
    union (select tableoid, oid from pg_proc where pronamespace = 11 and oid >= 16384
        union select tableoid, oid from pg_class where relnamespace = 11 and oid >= 16384 except table ext)
    ) d, pg_identify_object(classid, objid, 0) o
where coalesce(o.schema, '') !~ '^pg_temp'
