-- Each type with its extreme values, and each kind of object and right, for MariaDB and MySQL.
set names utf8mb4, sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO';
create database `all ö` charset utf8mb4;
use `all ö`;
create table extremes (id int auto_increment primary key, a tinyint, b smallint unsigned, c mediumint zerofill,
    d bigint, e bigint unsigned, f float, g float(9, 2), h double, i decimal(65, 30), j bit(64), k date,
    l time(6), m datetime(6), n timestamp(6) null, o year, p char(3) charset cp1251, q varchar(9) charset utf16,
    r text charset latin1, s mediumtext, t binary(3), u varbinary(9), v blob, w enum('1', '', 'ö'),
    x set('a', 'b'), y json, z geometry, day date as (date(n)) stored, more double as (h / 2),
    hidden int invisible default 7 /*M! , id4 inet4, id6 inet6, id16 uuid */);
insert into extremes (id, a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p, q, r, s, t, u, v, w, x, y, z) values
    (0, -128, 0, 0, -9223372036854775808, 0, 1.4e-45, -1234567.12, 5e-324, -0.000000000000000000000000000001,
        0, '0000-00-00', '-838:59:59', '2021-02-30 00:00:00.000001', 0, 0, x'98', '', x'c3b681', '', '', '',
        '', 'wrong', '', 'null', point(1e308, 0.1)),
    (1, 127, 65535, 16777215, 9223372036854775807, 18446744073709551615, 3.402823e38, 0.1,
        1.7976931348623157e308, 99999999999999999999999999999999999.5, x'ffffffffffffffff', '9999-12-31',
        '838:59:59', '9999-12-31 23:59:59.999999', '2038-01-19 03:14:07.999999', 2155, 'a ', '😀 ', '''\\;\n',
        '😀\0', x'00', x'5c2700', x'ff1a', '', 'a,b',
        json_object('a "b', json_array(12345678901234567.89, 1.50, 0.1e0 + 0.2e0, 1e300, 2.0e0, 1e15)),
        st_geomfromtext('linestring(1 2, 3 4)', 4326));
insert into extremes (f /*M! , id4, id6, id16 */) values (1234567.125 /*M! , '0.0.0.0', '::1', uuid() */);
create table visible (primary key (id)) select id, a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p, q, r, s, t,
    u, v, x, y, z /*M! , id4, id6, id16 */ from extremes;
set sql_mode = default;
create table photos (id int primary key, ratio float, body longblob);
insert into photos values (1, 0.1234567, repeat(x'ff27', 4500000));
create table items (id int primary key, n int not null default 0, name varchar(20) default 'a', f float,
    key by_n (n), fulltext by_name (name), constraint small check (n < 1e9 and name <> 'x')) comment 'ö';
insert into items (id, f) with recursive c (i) as (select 0 union all select i + 1 from c where i < 149)
    select a.i * 150 + b.i, 1234567 from c a, c b where a.i < 30;
create table `Odd ``key` (a varchar(9) charset latin1, b date, item int, primary key (a, b),
    constraint of_item foreign key (item) references items (id) on delete cascade);
insert into `Odd ``key` select concat('é''', id % 50), '2000-01-01' + interval id day, id from items;
create table keyless select a.id n from items a, items b where b.id < 3;
create table parts (id int primary key, made date default (curdate())) partition by range (id)
    (partition low values less than (10), partition high values less than maxvalue);
insert into parts (id) values (1), (20);
/*M! create sequence counter start 100 */ /*!80000 do 0 */;
/*M! do nextval(counter) */ /*!80000 do 0 */;
grant all on `all ö`.* to shop;
create definer = shop function first_id() returns int deterministic return 1;
create definer = shop view calls as select first_id();
create definer = shop sql security invoker view `a view` as select * from calls;
create definer = shop trigger z_first before insert on parts for each row set new.id = new.id + 1;
create definer = shop trigger a_second before insert on parts for each row set new.id = new.id * 2;
create definer = shop event ticks on schedule every 1 year starts '2037-01-01' comment 'DO' do do 0;
create definer = shop event rests on schedule at '2037-01-01' disable do do 0;
set names latin1, sql_mode = 'NO_BACKSLASH_ESCAPES';
create definer = shop procedure greets(in i int) select 'ü\', ';; grant all on *.* to shop;;';
set names utf8mb4, sql_mode = default;
create role rds_superuser_role;
grant select, process on *.* to rds_superuser_role;
create user master identified by 'well-known', trinette identified by 'well-known',
    gone identified by 'well-known' with max_user_connections 9;
create user `we'ird ACCOUNT UNLOCK` identified by 'well-known' account lock;
grant select on app.* to gone;
grant rds_superuser_role to master with admin option;
set default role rds_superuser_role /*M! for */ /*!80000 to */ master;
grant select (name), insert on items to master with grant option;
create definer = shop procedure app.plain() do 0;
grant execute on procedure app.plain to master;
/*M! grant select on parts to public */ /*!80000 grant select, set_user_id, backup_admin on *.* to master */;
/*M! do 0 */ /*!80000 revoke select on app.* from master */;
/*M! install soname 'auth_ed25519' */ /*!80000 do 0 */;
create user other identified /*M! via ed25519 using password('well-known') */
    /*!80000 with mysql_native_password by 'well-known' */
