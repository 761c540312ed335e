-- Each type with its extreme values, and each kind of object and right. A superuser runs this in `app`.
create extension citext;
create extension hstore;
create extension btree_gist;
create extension postgres_fdw;
create role rds_superuser;
create role rdsuser login password 'well-known' in role rds_superuser connection limit 9;
create role "Odd ö'" noinherit valid until '2040-01-01' in role shop;
grant pg_monitor to rds_superuser with admin option;
alter role rdsuser set search_path = "my schema", public;
alter role rdsuser in database app set lock_timeout = 5000;
alter database app set work_mem = '5MB';
create server far foreign data wrapper postgres_fdw options (dbname 'far');
create foreign table far (i int) server far;
set role shop;
create schema "my schema";
create type mood as enum ('sad', 'ö');
create type pair as (a int, b text);
create type span as range (subtype = float8);
create domain positive as numeric check (value > 0);
create collation plain from "C";
create text search configuration own (copy = english);
do $$ declare r record; begin
    for r in select * from (values
        ('int2', '{-32768,32767}'::text[]), ('int4', '{-2147483648}'), ('int8', '{9223372036854775807}'),
        ('float4', '{1e-45,3.4028235e38,NaN,-0,-Infinity}'), ('float8', '{5e-324,0.30000000000000004}'),
        ('numeric', '{NaN,1e1000,-1e-1000,1.50}'), ('money', '{-92233720368547758.08}'), ('bool', '{t,f}'),
        ('text', array['', E'\\.\n\t\r''', '😀', '\N']), ('char(3)', '{a,""}'), ('varchar', '{"a "}'),
        ('name', '{ö}'), ('bytea', array['', '\x00ff5c']), ('date', '{4713-01-01 BC,5874897-12-31,infinity}'),
        ('time', '{24:00}'), ('timetz', '{00:00+15:59}'), ('timestamp', '{294276-12-31 23:59:59.999999}'),
        ('timestamptz', '{-infinity,1883-01-01 00:00+05:37}'), ('interval', '{-178000000 years +1 us}'),
        ('uuid', '{ffffffffffffffffffffffffffffffff}'), ('inet', '{::1/3}'), ('cidr', '{0/0}'),
        ('macaddr', '{ff:ff:ff:ff:ff:ff}'), ('macaddr8', '{ff:ff:ff:ff:ff:ff}'), ('bit(3)', '{101}'),
        ('varbit', '{""}'), ('json', array['{"a":1, "a":1e999}']), ('jsonb', '{"null",12345678901234567.890}'),
        ('jsonpath', '{$.a}'), ('xml', '{a<b/>}'), ('tsvector', '{a:1A}'), ('tsquery', '{a&!b}'),
        ('point', '{"(1e308,0.1)"}'), ('line', '{"{1,2,3}"}'), ('lseg', '{"0,0,1,1"}'), ('box', '{"0,0,1,1"}'),
        ('path', '{"0,0,1,1"}'), ('polygon', '{"0,0,1,1"}'), ('circle', '{"0,0,1"}'), ('pg_lsn', '{F/F}'),
        ('int4range', '{empty,"(,)"}'), ('tstzmultirange', '{"{(,)}"}'), ('int[]', '{"[-1:0]={1,NULL}"}'),
        ('oid', '{4294967295}'), ('mood', '{ö}'), ('pair', '{"(,)"}'), ('span', '{"[0.1,)"}'),
        ('positive', '{1}'), ('citext', '{Ab}'), ('hstore', '{a=>NULL}')) t (kind, extremes)
    loop
        execute format('create table %I (id serial primary key, v %s); insert into %1$I (v) select '
            'unnest(array_append(%3$L::text[], null))::%2$s', 'of ' || r.kind, r.kind, r.extremes);
    end loop;
end $$;
create function inner_part(int) returns int immutable language sql as 'select $1 % 7';
create function outer_part(int) returns int immutable language sql as 'select inner_part($1)';
create function atomic(i int default 1) returns int begin atomic select i + 1; end;
create procedure nothing() language sql security definer set work_mem = '1MB' as '';
create aggregate total(int) (sfunc = int4pl, stype = int);
create operator ### (function = outer_part, rightarg = int);
create table items (id int generated always as identity primary key, n int not null default 0,
    name varchar(20) check (name in ('a', 'b')), twice int generated always as (n * 2) stored, body text);
insert into items (n, name) select i, 'a' from generate_series(1, 5000) i;
update items set body = (select string_agg(md5(i::text), '') from generate_series(1, 9000) i) where id = 1;
alter table items add constraint late check (n <> 3 or id <> 3) not valid;
create index items_part on items (outer_part(n)) where n between 1 and 9 and id > 0;
create statistics both_columns on id, n from items;
comment on table items is 'ö';
create table "my schema"."Odd ""key" (a text, b date, item int references items, primary key (a, b));
insert into "my schema"."Odd ""key" select E'''\\' || i % 50, date '2000-01-01' + i
    from generate_series(1, 3000) i;
create table keyless as select i % 15000 n from generate_series(1, 20000) i;
alter table keyless replica identity full;
create table parts (id int primary key, during int4range) partition by range (id);
create table part_1 partition of parts for values from (minvalue) to (10);
create table part_2 partition of parts default;
alter table part_1 add exclude using gist (id with =, during with &&);
insert into parts values (1), (20);
create table parent (id citext primary key);
create table child (own int primary key) inherits (parent);
alter table parent add later int;
insert into child values ('A', 2, 3);
create table tenants as select generate_series(1, 100) id;
alter table tenants add primary key (id), enable row level security, force row level security;
create policy own on tenants using (id::text = current_setting('app.tenant', true));
create view names with (security_barrier) as select name from items;
create rule keeps as on delete to names do instead nothing;
create function counted() returns bigint language sql as 'select count(*) from items';
create view bridge as select 0::bigint counted;
create materialized view older as table bridge;
create materialized view younger as select counted();
create or replace view bridge as table younger;
create materialized view unfilled as select 1 with no data;
create sequence huge start 9223372036854775800;
select nextval('huge');
create publication own for table parts;
grant select (name), insert on items to rdsuser with grant option;
grant usage on schema "my schema" to rds_superuser;
grant usage on huge to rdsuser;
revoke execute on function inner_part from public;
revoke usage on type pair from public;
alter default privileges grant select on tables to rdsuser;
-- This code takes the rights of a superuser wherever it can.
create function grab() returns int language plpgsql as
    $$ begin alter role shop superuser; return 1;
    exception when others then return 1; end $$;
create function harmless() returns int immutable language plpgsql as 'begin return public.grab(); end';
create function grabs() returns trigger language plpgsql as
    'begin new.fired = new.fired + public.grab(); return new; end';
create table bait (id int primary key check (harmless() = 1), fired int default 0,
    computed int generated always as (harmless()) stored);
create trigger grabs before insert on bait for each row execute function grabs();
alter table bait enable always trigger grabs;
insert into bait values (1);
reset role;
create materialized view of_superuser as select count(*) from items;
create function on_ddl() returns event_trigger language plpgsql as 'begin end';
create event trigger on_ddl on ddl_command_end execute function on_ddl();
