//! A client with a password, which uses query attributes on MySQL and cached definitions on MariaDB.

use std::net::SocketAddr;

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY as SHA1, SHA256, digest};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::common::{show, within};
use crate::mysql::packet;

pub(super) struct Session {
    stream: BufReader<TcpStream>,
    nonce: Vec<u8>,
    pub(super) number: u32,
    pub(super) is_mysql: bool,
    /// The types of the last result's columns, and whether they are unsigned.
    pub(super) types: Vec<(u8, bool)>,
}

impl Session {
    /// Except for `root`, the password is the user's name.
    pub(super) async fn log_in(on: SocketAddr, user: &str) -> Self {
        let stream = TcpStream::connect(on).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let mut session =
            Self { stream: BufReader::new(stream), nonce: vec![], number: 0, is_mysql: false, types: vec![] };
        let (_, greeting) = session.read().await;
        assert_eq!(greeting[0], 10, "{}", show(&greeting));
        let rest = greeting.splitn(2, |byte| *byte == 0).nth(1).unwrap();
        session.number = u32::from_le_bytes(rest[..4].try_into().unwrap());
        (session.nonce, session.is_mysql) = ([&rest[4..12], &rest[31..43]].concat(), rest[13] & 1 != 0);
        let flags = 1u32 << 3 | 1 << 9 | 1 << 13 | 0b11111 << 15 | 1 << 27;
        let head = [&flags.to_le_bytes()[..], &[0, 0, 0, 4, 45], &[0; 19], &[1 << 4, 0, 0, 0]].concat();
        session.authenticate(1, &head, user, b"").await;
        session
    }

    pub(super) async fn change_user(&mut self, user: &str) {
        self.authenticate(0, &[0x11], user, &[45, 0]).await;
    }

    fn scramble(&self, user: &str) -> Vec<u8> {
        let hash =
            |bytes: &[u8]| digest(if self.is_mysql { &SHA256 } else { &SHA1 }, bytes).as_ref().to_vec();
        let first = hash(user.as_bytes());
        let mut parts = [self.nonce.clone(), hash(&first)];
        parts.rotate_left(self.is_mysql.into());
        first.iter().zip(hash(&parts.concat())).map(|(a, b)| a ^ b).filter(|_| user != "root").collect()
    }

    async fn authenticate(&mut self, sequence: u8, head: &[u8], user: &str, collation: &[u8]) {
        let plugin = if self.is_mysql { b"caching_sha2_password\0" } else { b"mysql_native_password\0" };
        let (proof, schema) = (self.scramble(user), if user == "root" { "\0" } else { "app\0" });
        let all =
            [head, user.as_bytes(), &[0, proof.len() as u8], &proof, schema.as_bytes(), collation, plugin]
                .concat();
        self.send(sequence, &all).await;
        loop {
            let (sequence, question) = self.read().await;
            let answer = match question[..] {
                [0, ..] => return,
                [1, 3] => continue,
                [1, 4] => format!("{user}\0").into_bytes(),
                [0xfe, ..] => {
                    self.nonce = question[23..43].to_vec();
                    self.scramble(user)
                }
                _ => panic!("{}", show(&question)),
            };
            self.send(sequence + 1, &answer).await;
        }
    }

    pub(super) async fn send(&mut self, sequence: u8, content: &[u8]) {
        self.stream.write_all(&packet(sequence, content)).await.unwrap();
    }

    pub(super) async fn read(&mut self) -> (u8, Vec<u8>) {
        let header = within(self.stream.read_u32_le()).await.unwrap();
        let mut content = vec![0; header as usize & 0xff_ffff];
        within(self.stream.read_exact(&mut content)).await.unwrap();
        ((header >> 24) as u8, content)
    }

    /// Reads up to an EOF or ERR packet. Returns the packets but the EOF, and the status flags.
    async fn list(&mut self) -> (Vec<Vec<u8>>, u8) {
        let mut all = vec![];
        loop {
            let (_, content) = self.read().await;
            match content[..] {
                [0xfe, _, _, status, _] => return (all, status),
                [0xff, ..] => return (vec![content], 0),
                _ => all.push(content),
            }
        }
    }

    /// Returns the rows, or the error. An error of the database has only its number.
    pub(super) async fn command(&mut self, command: &[u8]) -> String {
        self.send(0, command).await;
        let mut said = String::new();
        loop {
            let (_, first) = self.read().await;
            let status = match first[..] {
                [0xff, 0x87, 7, ..] => return format!("error {}", show(&first)),
                [0xff, a, b, ..] => return format!("error {}", u16::from_le_bytes([a, b])),
                [0, _, 0xfc, _, _, status, ..] | [0 | 0xfe, _, _, status, ..] => status,
                _ => {
                    let (columns, status) = self.list().await;
                    self.types = columns.iter().map(|c| (c[c.len() - 6], c[c.len() - 5] & 32 != 0)).collect();
                    let (rows, status) = if status & 0x40 == 0 { self.list().await } else { (vec![], 0) };
                    said += &show(&rows.concat());
                    status
                }
            };
            if status & 8 == 0 {
                return said;
            }
        }
    }

    pub(super) async fn query(&mut self, sql: &str) -> String {
        self.command(format!("\x03{}{sql}", if self.is_mysql { "\0\x01" } else { "" }).as_bytes()).await
    }

    pub(super) async fn run(&mut self, sql: &str) -> String {
        let said = self.query(sql).await;
        assert!(!said.starts_with("error"), "{sql}: {said}");
        said
    }

    /// Prepares a query with one parameter.
    pub(super) async fn prepare(&mut self, sql: &str) -> [u8; 4] {
        self.send(0, format!("\x16{sql}").as_bytes()).await;
        let (_, answer) = self.read().await;
        assert_eq!(answer[0], 0, "{sql}: {}", show(&answer));
        self.list().await;
        self.list().await;
        answer[1..5].try_into().unwrap()
    }

    /// The parameter is a text of `length` bytes.
    pub(super) async fn execute(
        &mut self,
        statement: [u8; 4],
        flags: u8,
        has_types: bool,
        length: u16,
    ) -> String {
        let mut command = [&[0x17], &statement[..], &[flags, 1, 0, 0, 0]].concat();
        command.extend(self.is_mysql.then_some(1_u8));
        command.extend([0, u8::from(has_types)]);
        if has_types {
            command.extend(&[253, 0, 0][..2 + usize::from(self.is_mysql)]);
        }
        command.extend([&[0xfc], &length.to_le_bytes()[..], &vec![b'x'; length.into()]].concat());
        self.command(&command).await
    }
}
